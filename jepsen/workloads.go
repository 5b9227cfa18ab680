package main

import (
	"fmt"
	"strings"
)

// A workload is what the clients of one key do, and how their history is checked.
type workload struct {
	keys                      int
	setup, write, read, final func(*client) error       // setup may be nil, and may run more than once
	names                     func(key string) []string // the keys that clients send, if they are not the key itself
	greeting                  []any                     // the first command of each connection, or nil
	check                     func([]op) error
	checkAsync                func([]op, []span) error // If it is set, this replaces check in mode async.
	mistake                   mistake
}

func isAcross(name string) bool { return strings.HasPrefix(name, "across-") }

func suits(name, mode string) bool {
	return isAcross(name) || (workloads[name].checkAsync != nil) == (mode == "async")
}

// fixedKey returns a name in a slot that never moves: of the first group for an even i, and otherwise of the second. In mode async
// only a request that names keys of several groups is safe from failovers, and moves may put all other keys on one group.
func fixedKey(i int, name string) string { return fixedTags[i] + name }

var fixedTags = []string{"{b}", "{a}", "{c}", "{d}"} // the slots 3300, 15495, 7365 and 11298

func isFixed(key string) bool { return len(key) > 3 && contains(fixedTags, key[:3]) }

func (w workload) verdict(ops []op, mode string, faults []span) error {
	if mode == "async" && w.checkAsync != nil {
		return w.checkAsync(ops, faults)
	}
	return w.check(ops)
}

// A mistake is a deliberately planted bug that a workload must find, with the fault and the operator's change that trigger it.
type mistake struct{ plant, fault, change string }

// These planted bugs prove that the disk faults are effective. The append workload must find them in a sync-fsync group.
var diskMistakes = []mistake{{"hang-unnoticed", "disk-hang", "checkpoint"}, {"fsync-skipped", "power-loss-all", "checkpoint"}}

var workloads = map[string]workload{
	"register": {keys: 3, write: writeRegister, read: readRegister, final: readRegister, check: checkRegister,
		mistake: mistake{"no-lease", "isolate", "checkpoint"}},
	"append": {keys: 2, write: appendToList, read: readListTail, final: readList, check: checkList,
		mistake: mistake{"ack-early", "isolate", "checkpoint"}},
	"set": {keys: 1, write: addToSet, read: readNewMembers, final: readSet, check: checkSet,
		mistake: mistake{"snapshot-only", "clock-jump", "migrate"}},
	"multi-bank": {keys: 1, write: transferByMulti, read: readBalances, final: readBank, check: checkBank,
		mistake: mistake{"watch-unchecked", "pause", "checkpoint"}},
	"queue": {keys: 1, setup: createQueue, write: pushMessage, read: popMessage, final: drainQueue, check: checkQueue,
		mistake: mistake{"snapshot-only", "clock-jump", "migrate"}},
	"txn-bank": {keys: 1, write: transferByTxn, read: readBalances, final: readBank, check: checkBank,
		mistake: mistake{"watch-unchecked", "pause", "checkpoint"}},
	"search": {keys: 2, setup: createIndex, write: addDocument, read: searchNewDocuments, final: searchAll, check: checkSet,
		mistake: mistake{"index-skips", "kill", "migrate"}},
	"skew": {keys: 1, names: skewKeys, write: appendToOneList, read: readLengths, final: readAllLists, check: checkSkew,
		mistake: mistake{"watch-unchecked", "clock-jump", "checkpoint"}},
	"graph": {keys: 1, setup: createGraph, write: addNeighbour, read: readNewNeighbours, final: readGraph, check: checkSet,
		mistake: mistake{"snapshot-only", "clock-jump", "migrate"}},
	"workspace": {keys: 1, names: workspaceKeys, setup: createWorkspace, greeting: []any{"WS", "AUTH", workspaceID, workspaceToken},
		write: appendToList, read: readListTail, final: readList, check: checkList,
		mistake: mistake{"ack-early", "isolate", "checkpoint"}},
	"proxy": {keys: 1, greeting: []any{"CLIENT", "CAPA", "proxy"}, write: appendToList, read: readListTail, final: readList,
		check: checkList, mistake: mistake{"ack-early", "isolate", "checkpoint"}},
	"across-bank": {keys: 1, names: spreadBankKeys, greeting: []any{"CLIENT", "CAPA", "proxy"}, write: transferByMulti, read: readBalances,
		final: readBank, check: checkBank, mistake: mistake{"watch-unchecked", "pause", "checkpoint"}},
	"across-skew": {keys: 1, names: spreadSkewKeys, greeting: []any{"CLIENT", "CAPA", "proxy"}, write: appendToOneList, read: readLengths,
		final: readAllLists, check: checkSkew, mistake: mistake{"watch-unchecked", "clock-jump", "checkpoint"}},
	"across-append": listsWorkload(2, 1, 2, 2, "unlock-early"),
	"across-jobs":   listsWorkload(2, 0, 7, 0, "pop-alone"),
	"across-watch":  listsWorkload(3, 0, 0, 10, "watch-unmarked"),
	"replica": {keys: 1, write: addToBothSets, read: readFromReplica, final: readBothSets, check: checkReplicaReads,
		mistake: mistake{"token-ignored", "one-way", "checkpoint"}},
	"async": {keys: 4, write: appendAndRead, read: readWholeList, final: readList, checkAsync: checkAsync,
		mistake: mistake{"no-lease", "isolate", "checkpoint"}},
}

// keysOf returns a workload's keys. Each is a hash tag, which the workload may extend to several keys of one slot.
func keysOf(workload string) (keys []string) {
	for i := 0; i < workloads[workload].keys; i++ {
		keys = append(keys, fmt.Sprintf("{%s-%d}", workload, i))
	}
	return keys
}

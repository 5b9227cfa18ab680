package main

import "fmt"

// A workload is what the clients of one key do, and how their history is checked.
type workload struct {
	keys                      int
	setup, write, read, final func(*client) error // setup may be nil, and may run more than once
	check                     func([]op) error
	mistake                   mistake
}

// A mistake is one that a workload must find, with the fault and the change that bring it out.
type mistake struct{ plant, fault, change string }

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
}

// Each is a hash tag, which a workload may extend to several keys of one slot.
func keysOf(workload string) (keys []string) {
	for i := 0; i < workloads[workload].keys; i++ {
		keys = append(keys, fmt.Sprintf("{%s-%d}", workload, i))
	}
	return keys
}

package main

import (
	"encoding/binary"
	"io/fs"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// An undo is a write as tests/moonlib/faulty_power.c has recorded it.
type undo struct {
	at             int64 // the record's position in the undo file
	offset, length int64
	old            []byte // This is shorter than length if the write extended the file.
}

// unsyncedWrites reads an undo file, and returns for each inode the writes that no finished sync covers.
func unsyncedWrites(records []byte) map[uint64][]undo {
	const header = 32
	writes := map[uint64][]undo{}
	for at := int64(0); at+header <= int64(len(records)); {
		field := func(i int64) int64 { return int64(binary.LittleEndian.Uint64(records[at+8*i:])) }
		inode, offset, length, end := uint64(field(0)), field(1), field(2), at+header+field(3)
		if end > int64(len(records)) {
			break // The process was killed before it made this write.
		}
		if length == 0 {
			writes[inode] = filter(writes[inode], func(u undo) bool { return u.at >= offset })
		} else {
			writes[inode] = append(writes[inode], undo{at, offset, length, records[at+header : end]})
		}
		at = end
	}
	return writes
}

// undoWrites takes back writes to one file, the last one first.
func undoWrites(path string, writes []undo) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(err)
	defer file.Close()
	for _, u := range slices.Backward(writes) {
		info, err := file.Stat()
		must(err)
		if u.offset >= info.Size() {
			continue
		}
		old := append(append([]byte{}, u.old...), make([]byte, u.length-int64(len(u.old)))...)
		if u.offset+u.length >= info.Size() { // The file ends within this write.
			old = old[:smaller(int64(len(u.old)), info.Size()-u.offset)]
			must(file.Truncate(u.offset + int64(len(old))))
		}
		_, err = file.WriteAt(old, u.offset)
		must(err)
	}
}

// losePower drops the unsynced writes of a node that has been killed. Some files, chosen at random, keep their earliest
// unsynced writes.
func (n *node) losePower(rng *rand.Rand) {
	records, err := os.ReadFile(n.undoFile())
	if os.IsNotExist(err) {
		return // The node has not started since its last power loss.
	}
	must(err)
	unsynced := unsyncedWrites(records)
	must(filepath.Walk(n.data(), func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		writes := unsynced[info.Sys().(*syscall.Stat_t).Ino]
		if len(writes) > 0 && rng.Intn(3) == 0 {
			writes = writes[rng.Intn(len(writes)):]
		}
		if len(writes) > 0 {
			n.round.note("%s loses its last %d writes", path, len(writes))
			n.round.writesUndone += len(writes)
			undoWrites(path, writes)
		}
		return nil
	}))
	must(os.Remove(n.undoFile()))
}

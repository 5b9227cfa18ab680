package main

import (
	"bytes"
	"encoding/binary"
	"os"
	"testing"
)

func TestOnlyUnsyncedWritesAreUndone(t *testing.T) {
	var records bytes.Buffer
	record := func(offset, length int64, old string) {
		must(binary.Write(&records, binary.LittleEndian, []int64{7, offset, length, int64(len(old))}))
		records.WriteString(old)
	}
	record(0, 6, "") // "synced"
	syncBegan := int64(records.Len())
	record(4, 4, "ed") // "LOST" is written while the sync runs.
	record(syncBegan, 0, "")
	record(0, 1, "s") // "S"
	record(8, 3, "")  // the process was killed before this write
	path := t.TempDir() + "/file"
	must(os.WriteFile(path, []byte("SyncLOST"), 0o600))
	undoWrites(path, unsyncedWrites(records.Bytes())[7])
	if text, _ := os.ReadFile(path); string(text) != "synced" {
		t.Errorf("the file holds %q", text)
	}
}

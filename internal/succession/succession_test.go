package succession

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the golden files; only for a new Version")

// A successor finds exactly the records that had a key, whenever its predecessor stopped.
func TestTableAgainstModel(t *testing.T) {
	random, memory := rand.New(rand.NewPCG(1, 2)), make([]byte, 33*2*wordSize)
	table, model := NewTable(memory, 2*wordSize), map[Ref]uint64{}
	reserved := 0
	for step := range uint64(5000) {
		switch random.IntN(8) {
		case 0:
			table, reserved = NewTable(memory, 2*wordSize), 0
		case 1:
			if table.Reserve() != 0 { // and then it is killed
				reserved++
			}
		case 2, 3, 4:
			r := table.Add(step+1, ^step)
			if _, taken := model[r]; taken || (r == 0) != (len(model)+reserved == 32) {
				t.Fatalf("step %d: record %d with %d in use", step, r, len(model)+reserved)
			} else if r != 0 {
				model[r] = step + 1
			}
		default:
			if r := Ref(random.IntN(33)); model[r] != 0 {
				table.Free(r)
				delete(model, r)
			}
		}
		if got := maps.Collect(table.All()); !maps.Equal(got, model) {
			t.Fatalf("step %d: %v, want %v", step, got, model)
		}
		for r, key := range model {
			if table.Get(r, 1) != ^(key - 1) {
				t.Fatalf("step %d: record %d has changed", step, r)
			}
		}
	}
}

func TestCellKeepsItsValueUntilAStoreIsComplete(t *testing.T) {
	memory := make([]byte, 256)
	cell := NewCell[string](memory)
	for _, value := range []string{"first", "second", "third"} {
		if err := cell.Store(value); err != nil {
			t.Fatal(err)
		}
		head := bytes.Clone(memory[:wordSize])
		if cell.Store(strings.Repeat("x", 200)) == nil || cell.Store("interrupted") != nil {
			t.Fatal("only the long value must be refused")
		}
		copy(memory, head)
		if got, err := cell.Load(); got != value || err != nil {
			t.Errorf("%q, %v; want %q", got, err, value)
		}
	}
}

var sample = Handover{
	Sequence: 7,
	Locks:    []Lock{{Inode: 1, Owner: Owner{2, true}, Exclusive: true, Start: 3, End: 4, Process: 5}},
	Unsure:   []Lock{{Inode: 24}},
	Owners:   map[uint64][]Owner{6: {{2, true}}},
	Offsets:  map[uint64][]Offset{8: {{9, 10}}},
	Files: []File{{Node: 11, Size: 12, MaxSize: 13, Change: 14, Mode: 15, UID: 16, GID: 17, Mapped: true,
		Bases: Bases{Copies: map[uint64][]byte{18: {19}}, Sums: map[uint64][]uint32{20: {21}}, Lost: true}}},
	Decoys: map[uint64]uint64{22: 23},
}

func golden(t testing.TB, name string, current []byte) []byte {
	path := fmt.Sprintf("testdata/%s-%d", name, Version)
	if *update {
		if err := os.WriteFile(path, current, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

type cells struct {
	Kernel   Kernel
	Session  Session
	Handover Handover
}

// A mount of one release is restarted into the next, which must read what that has written.
func TestCellsOfThisLayoutOpen(t *testing.T) {
	want := cells{Kernel{Mountpoint: "/mnt", Device: "0:57", PIDNamespace: "pid:[1]", Init: []byte{1}, InitReply: []byte{2}, Crashes: 3}, Session{Welcome: []byte{4}, Root: 5}, sample}
	memory := make([]byte, 4096)
	if err := NewCell[cells](memory).Store(want); err != nil {
		t.Fatal(err)
	}
	if got, err := NewCell[cells](golden(t, "cells", memory)).Load(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestLayoutStays(t *testing.T) {
	memory := make([]byte, Size)
	s, text := Open(memory, 3), new(bytes.Buffer)
	for _, table := range []*Table{s.Notifiers, s.Failed, s.Lost, s.Unsynced, s.Requests, s.Queued, s.Handles, s.Nodes, s.Locks, s.Owners} {
		fmt.Fprintln(text, "table at", Size-cap(table.memory), "of", len(table.memory), "with records of", table.size)
	}
	fmt.Fprintln(text, "pages at", Size-cap(s.Bases.memory), "of", len(s.Bases.memory)) // their size varies
	fmt.Fprintln(text, "cells at", Size-cap(s.Kernel.memory), Size-cap(s.Session.memory), Size-cap(handoverCell(memory).memory), "in", Size)
	fmt.Fprintln(text, "first number", s.FirstNumber())
	fmt.Fprintln(text, "words", NodeLookups, HandleNode, HandleFlags, HandleReplyFlags, HandleRequest, HandleMarks, RequestBytes,
		QueuedSession, QueuedOffset, QueuedLength, QueuedBytes, UnsyncedIndex, UnsyncedChunk, UnsyncedVersion, UnsyncedShared, LostMapped)
	fmt.Fprintln(text, "locks", LockOwner, LockStart, LockEnd, LockProcess, LockFlags, LockFlock, LockExclusive, LockLost,
		OwnerID, OwnerFlock, BasePage, BaseBytes, MarkWALIndex, MarkProcessShift)
	fmt.Fprintln(text, "marks", MarkDirectory, MarkWritten, MarkUnsaved, MarkBroken, MarkLocked, MarkFcntl, MarkLockLost, MarkBystander)
	if want := golden(t, "layout", text.Bytes()); !bytes.Equal(text.Bytes(), want) {
		t.Errorf("the layout has changed without a new Version:\n%s\nwant:\n%s", text, want)
	}

	text.Reset() // what 0.5.0 ignores
	fmt.Fprintln(text, "sums at", Size-cap(s.Sums.memory), "of", len(s.Sums.memory), "with records of", s.Sums.size)
	fmt.Fprintln(text, "deferred at", Size-cap(s.Deferred.memory), "of", len(s.Deferred.memory))
	fmt.Fprintln(text, "words", SumBlock, SumOrder, SumValues, DeferredOrder, DeferredOffset, DeferredLength, DeferredBytes, uint64(tablesMark))
	if want := golden(t, "additions", text.Bytes()); !bytes.Equal(text.Bytes(), want) {
		t.Errorf("the layout has changed without a new Version:\n%s\nwant:\n%s", text, want)
	}
}

func TestTablesShareTheCellOfTheHandover(t *testing.T) {
	large := Handover{Files: []File{{Bases: Bases{Copies: map[uint64][]byte{1: bytes.Repeat([]byte{7}, 2<<20)}}}}}
	memory := make([]byte, Size)
	takeOver := func(from *Handover) (records int) {
		t.Helper()
		if err := Prepare(memory, from, func(b []byte) { clear(b[:4<<20]) }); err != nil { // the test uses no more
			t.Fatal(err)
		}
		sums := Open(memory, 1).Sums
		records = len(maps.Collect(sums.All()))
		sums.Add(1)
		if got, err := LoadHandover(memory); from != nil && (err != nil || !reflect.DeepEqual(got, *from)) {
			t.Errorf("the tables have damaged the handover: %v", err)
		}
		return records
	}
	takeOver(nil)
	if err := errors.Join(StoreHandover(memory, &large), StoreHandover(memory, &large)); err != nil || takeOver(nil) != 1 {
		t.Errorf("a withdrawn handover has damaged the tables: %v", err)
	}
	if takeOver(&large) != 0 {
		t.Error("the tables outlast a handover")
	}
	for _, from := range []*Handover{nil, &large} {
		if err := handoverCell(memory).Store(large); err != nil || takeOver(from) != 0 { // as 0.5.0 repeats one
			t.Errorf("a handover in the first half is taken for tables: %v", err)
		}
	}
}

func FuzzOpen(f *testing.F) {
	memory := make([]byte, 2048)
	_ = NewCell[Handover](memory).Store(sample)
	f.Add(memory)
	f.Add(binary.NativeEndian.AppendUint64(nil, 1<<62))
	f.Fuzz(func(t *testing.T, data []byte) {
		memory := make([]byte, 2048)
		copy(memory, data)
		_, _ = NewCell[Handover](memory).Load()
		table := NewTable(memory, 4*wordSize)
		before := maps.Collect(table.All())
		if r := table.Add(1); before[r] != 0 {
			t.Errorf("record %d is in use", r)
		}
	})
}

func TestStateOfRelease030IsRefused(t *testing.T) {
	for text, refused := range map[string]bool{`{"Root":1}`: true, `{"Root":1,"Complete":true}`: false} {
		var session Session
		if err := json.Unmarshal([]byte(text), &session); err != nil {
			t.Fatal(err)
		}
		if err := session.CheckRelease(); (err != nil) != refused || refused && !strings.Contains(err.Error(), "into 0.5.0 first") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

package chunk

import (
	"fmt"
	"os"
	"reflect"
	"testing"
	"unsafe"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestMain(m *testing.M) {
	code := m.Run()
	if !reflect.ValueOf(noActivity).Elem().IsZero() {
		fmt.Printf("FAIL: the activity that idle replicas share was written to: %+v\n", noActivity)
		code = 1
	}
	os.Exit(code)
}

func TestIdleReplicasAreSmall(t *testing.T) {
	if size := unsafe.Sizeof(replica{}); size > 96 {
		t.Errorf("a replica takes %d bytes", size)
	}
	o := testOptions(disk.NewMem(), "/data")
	o.OpenChunks = 2
	s := openStore(t, o)
	wantActive := func(most int) {
		t.Helper()
		active := 0
		for _, r := range s.allReplicas() {
			if r.activity != noActivity {
				active++
			}
		}
		if active > most {
			t.Errorf("%d replicas are active, want at most %d", active, most)
		}
	}
	for n := range 20 {
		must(t, write(s, testChunk(n), 1, 0, []byte("x"), true))
	}
	must(t, s.settle(0, 1))
	for n := range 20 {
		wantContent(t, s, n, "x")
		must(t, s.Verify(t.Context(), proto.ChunkID(n)))
	}
	wantActive(o.OpenChunks)
	must(t, s.Close())
	s = openStore(t, o)
	wantActive(0)
}

// The scrub notices writes by a counter, which must survive the closing of the file.
func TestScrubAcrossAWriteAndAnEviction(t *testing.T) {
	s := openStore(t, testOptions(disk.NewMem(), "/data"))
	must(t, write(s, testChunk(1), 1, 0, []byte("old"), true))
	must(t, s.settle(0, 1))
	closeAll(s)
	reads := 0
	found, err := s.find(1).verify(make([]byte, scrubPiece), func(int) bool {
		if reads++; reads == 2 { // it has read the table
			must(t, write(s, testChunk(1), 1, 0, []byte("new"), false))
			must(t, s.settle(0, 1))
			closeAll(s)
		}
		return true
	})
	if found || err != nil {
		t.Errorf("found damage: %v", err)
	}
}

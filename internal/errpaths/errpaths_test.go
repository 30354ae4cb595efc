package errpaths

import (
	"io"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestName(t *testing.T) {
	const chunk = 0x100000002
	for ref, want := range map[proto.Ref][2]string{
		{Inode: 12}:                       {"inode 12", "/d/f"},
		{Inode: 12, Entry: "f"}:           {"inode 12/f", "/d/f"},
		{Inode: 12, Chunk: chunk}:         {"inode 12 chunk 0000000100000002", "/d/f chunk 0000000100000002"},
		{Chunk: chunk, Text: "version 3"}: {"chunk 0000000100000002 version 3", "/d/f chunk 0000000100000002 version 3"},
		{Text: "inode 12"}:                {"inode 12", "inode 12"},
	} {
		err := ref.E(proto.IO, "read", "why")
		got := Name("/d/f", err)
		if got.Error() != proto.E(proto.IO, "read", want[1], "why").Error() || err.Subject != want[0] {
			t.Errorf("%v: got %v, and the original is %v", ref, got, err)
		}
		if Name("", err) != error(err) || Name("/other", got) != got {
			t.Errorf("%v: changed without a path, or twice", ref)
		}
	}
	for _, err := range []error{nil, io.EOF, proto.NoData} {
		if got := Name("/f", err); got != err {
			t.Errorf("%v became %v", err, got)
		}
	}
}

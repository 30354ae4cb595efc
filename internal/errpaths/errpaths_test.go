package errpaths

import (
	"io"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestName(t *testing.T) {
	for subject, want := range map[string]string{
		"inode 12":                         "/d/f",
		"inode 12/f":                       "/d/f",
		`"f" in inode 12`:                  "/d/f",
		"inode 12 chunk 0000000100000002":  "/d/f chunk 0000000100000002",
		"chunk 0000000100000002 version 3": "/d/f chunk 0000000100000002 version 3",
		"/inode 12":                        "/inode 12",
	} {
		err := proto.E(proto.IO, "read", subject, "why")
		if got := Name("/d/f", err).(*proto.Error); *got != *proto.E(proto.IO, "read", want, "why") || err.Subject != subject {
			t.Errorf("%s: got %v, and the original is %v", subject, got, err)
		}
		if Name("", err) != error(err) {
			t.Errorf("%s: changed without a path", subject)
		}
	}
	for _, err := range []error{nil, io.EOF, proto.NoData} {
		if got := Name("/f", err); got != err {
			t.Errorf("%v became %v", err, got)
		}
	}
}

package endpoint

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func nfs4(flags uint32, principals ...string) Xattr {
	value := binary.BigEndian.AppendUint32(nil, uint32(len(principals)))
	for _, who := range principals {
		for _, field := range []uint32{0, flags, 1, uint32(len(who))} {
			value = binary.BigEndian.AppendUint32(value, field)
		}
		value = append(value, who+"\x00\x00\x00"[:-len(who)&3]...)
	}
	return Xattr{nfs4ACL, value}
}

func TestADroppedACLIsReported(t *testing.T) {
	name := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(name, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	info, err := Local{}.Stat(t.Context(), name, false)
	if err != nil {
		t.Fatal(err)
	}
	info.Mode |= 0o066
	for _, c := range []struct {
		attr     Xattr
		reported bool
	}{
		{nfs4(0, "OWNER@", "GROUP@", "EVERYONE@"), false},
		{nfs4(0, "OWNER@", "ann@example.org"), true},
		{nfs4(1, "GROUP@"), true},
		{Xattr{nfs4ACL, nfs4(0, "OWNER@").value[:22]}, true},
		{Xattr{"system.posix_acl_access", []byte("junk")}, true},
		{Xattr{"system.other", []byte("x")}, false},
	} {
		err := Local{}.Preserve(t.Context(), File{Path: name}, info, []Xattr{c.attr})
		if (err != nil) != c.reported || err != nil && !strings.Contains(err.Error(), "ACL of "+name) {
			t.Errorf("%s=%q: %v", c.attr.name, c.attr.value, err)
		}
		if now, err := os.Stat(name); err != nil || (now.Mode() == 0o600) != c.reported {
			t.Errorf("%s=%q leaves %v, %v", c.attr.name, c.attr.value, now, err)
		}
	}
}

package state

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

func privilegedSamples() (list []Command) {
	for i, c := range samples() {
		if c, ok := c.(clientCommand); ok {
			c.cred().Privileges = 1 + proto.Privileges(i)%KnownPrivileges
			list = append(list, c)
		}
	}
	return list
}

func TestPrivilegesSurviveTheLog(t *testing.T) {
	var text bytes.Buffer
	for _, c := range privilegedSamples() {
		op, payload := Record(c)
		fmt.Fprintf(&text, "%d %x\n", op, payload)
		if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%T came back as %+v, %v", c, got, err)
		}
		for name, bad := range map[string][]byte{
			"no privileges":      append([]byte{0}, payload[1:]...),
			"unknown privileges": append([]byte{0x80}, payload[1:]...),
			"nested":             append([]byte{1, byte(OpPrivileged)}, payload...),
			"without a header":   (&Reap{}).Encode([]byte{1, byte(OpReap)}),
		} {
			if _, err := Decode(op, bad); proto.KindOf(err) != proto.Malformed {
				t.Errorf("%T, %s: %v", c, name, err)
			}
		}
	}
	golden(t, "testdata/privileged.golden", text.Bytes())
}

func TestEachPrivilegeWaivesOnlyItsChecks(t *testing.T) {
	for p := range KnownPrivileges + 1 {
		fx := newFixture(t)
		dir := fx.make(root, top, "private", typeDir|0o700)
		file := fx.make(root, top, "file", typeFile|0o4777)
		h := fx.header(Cred{UID: 7, GID: 8, Privileges: p})

		made := fx.Apply(0, &Make{Header: h, Parent: dir, Name: []byte("new")})
		if ok := made.Kind == proto.OK; ok != (p&proto.PrivilegeAccess != 0) || ok && made.Attr.UID != 7 {
			t.Errorf("privileges %b: create: %v, owner %d", p, made.Kind, made.Attr.UID)
		}
		cut := fx.Apply(0, &SetAttr{Header: h, Inode: file, Set: SetSize})
		if kept := cut.Attr.Mode&posix.SetUID != 0; kept != (p&proto.PrivilegeSetID != 0) {
			t.Errorf("privileges %b: mode %o after truncate", p, cut.Attr.Mode)
		}
		chown := fx.Apply(0, &SetAttr{Header: h, Inode: file, Set: SetUID, UID: 9})
		if (chown.Kind == proto.OK) != (p&proto.PrivilegeOwner != 0) {
			t.Errorf("privileges %b: chown: %v", p, chown.Kind)
		}
	}
}

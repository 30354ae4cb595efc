package procfs

import (
	"fmt"
	"testing"
)

func TestViewsOfACaller(t *testing.T) {
	ranges := func(text string) idRanges { return parseIDMap([]byte(text)) }
	pod := idMapping{ranges("0 100000 1000\n5000 101000 10"), ranges("0 200000 65536")}
	other := idMapping{ranges("0 300000 65536"), ranges("0 300000 65536")}
	own := Status{FSUID: 101001, FSGID: 200007, Groups: []uint32{3, 200008}}
	const mapped, unmapped = "5001:7[8]", "101001:200007[3 200008]"
	for _, c := range []struct {
		set  mountSet
		want string
	}{
		{mountSet{plain: true}, unmapped + " "},
		{mountSet{plain: true, mappings: []idMapping{other}}, unmapped + " "},
		{mountSet{mappings: []idMapping{other, pod}}, mapped + " " + unmapped + " "},
		{mountSet{plain: true, mappings: []idMapping{pod}}, mapped + "? " + unmapped + "? "},
		{mountSet{opaque: true}, unmapped + "? "},
	} {
		got := ""
		for _, v := range c.set.views(own) {
			got += fmt.Sprintf("%d:%d%v%s ", v.FSUID, v.FSGID, v.Groups, map[bool]string{true: "?"}[v.Ambiguous])
		}
		if got != c.want {
			t.Errorf("%+v: got %s, want %s", c.set, got, c.want)
		}
	}

	own.namespace = &userNamespace{ranges("0 100500 505"), ranges("0 0 4294967295")}
	reach := pod.apply(own).namespace
	for uid, want := range map[uint32]bool{499: false, 500: true, 999: true, 1000: false, 5004: true, 5005: false, 100500: false} {
		if got := reach.contains(uid, 1); got != want {
			t.Errorf("capabilities over user %d: got %v, want %v", uid, got, want)
		}
	}
}

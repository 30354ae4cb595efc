package mounts

import (
	"reflect"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/printable"
)

func TestParse(t *testing.T) {
	const text = `25 1 0:22 / / rw,relatime shared:1 - ext4 /dev/root rw
91 25 0:58 / /mnt/a\040b ro,nosuid,noatime - fuse.other host:9420:/x\134y ro,allow_other
broken line
22 28 0:21 / /proc rw,nosuid shared:12 - proc proc rw
36 35 98:0 /mnt1 /mnt/a\040b rw,noatime master:1 - fuse.distrifs 127.0.0.1:9420 rw
37 35 98:0 / /back\134slash rw - ext4 /dev/sda1 rw
38 35 0:59 / /nameless rw - tmpfs  rw
broken
`
	want := Table{
		{ID: "25", Parent: "1", Device: "0:22", Root: "/", Path: "/", Type: "ext4", Source: "/dev/root", Flags: []string{"rw", "relatime"}, Super: []string{"rw"}},
		{ID: "91", Parent: "25", Device: "0:58", Root: "/", Path: "/mnt/a b", Type: "fuse.other", Source: `host:9420:/x\y`, Flags: []string{"ro", "nosuid", "noatime"}, Super: []string{"ro", "allow_other"}},
		{ID: "22", Parent: "28", Device: "0:21", Root: "/", Path: "/proc", Type: "proc", Source: "proc", Flags: []string{"rw", "nosuid"}, Super: []string{"rw"}},
		{ID: "36", Parent: "35", Device: "98:0", Root: "/mnt1", Path: "/mnt/a b", Type: "fuse.distrifs", Source: "127.0.0.1:9420", Flags: []string{"rw", "noatime"}, Super: []string{"rw"}},
		{ID: "37", Parent: "35", Device: "98:0", Root: "/", Path: `/back\slash`, Type: "ext4", Source: "/dev/sda1", Flags: []string{"rw"}, Super: []string{"rw"}},
		{ID: "38", Parent: "35", Device: "0:59", Root: "/", Path: "/nameless", Type: "tmpfs", Flags: []string{"rw"}, Super: []string{"rw"}},
	}
	got := Parse(text)
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%+v", got)
	}
	if m, ok := got.At("/mnt/a b"); !ok || m.Type != "fuse.distrifs" {
		t.Errorf("the topmost mount is %+v, %v", m, ok)
	}
	if m, ok := got.Of("98:0"); !ok || m.Path != "/mnt/a b" {
		t.Errorf("the device's first mount is %+v, %v", m, ok)
	}
	for path, paths := range map[string]int{"/": 5, "/mnt": 2, "/mnt/": 2, "/mnt/a b": 0, "/mnt/a": 0} {
		if below := got.Below(path); len(below) != paths {
			t.Errorf("below %s: %+v", path, below)
		}
	}
	if m, ok := got.At("/mnt"); ok {
		t.Errorf("%+v", m)
	}
}

func TestTheRootIsMounted(t *testing.T) {
	if m, ok, err := At("/"); !ok || err != nil {
		t.Errorf("%+v, %v, %v", m, ok, err)
	}
}

// FuzzParse: whatever stands in the kernel's table.
func FuzzParse(f *testing.F) {
	f.Add("36 35 0:57 / /mnt\\040x rw,nosuid shared:1 - fuse.distrifs a\\134b rw,allow_other\n")
	f.Add("36 35 98:0 /mnt1 /mnt\\0402 rw,noatime master:1 - fuse.distrifs /dev/root rw,errors=continue\n")
	f.Add(" - \n1 2 3 4 5 6 - x y z\n")
	f.Add("a - b\n - \n\\04")
	f.Fuzz(func(t *testing.T, text string) {
		for _, m := range Parse(text) {
			if m.Type == "" || strings.ContainsAny(m.Device+m.Type, " \t\n") {
				t.Fatalf("%+v", m)
			}
		}
	})
}

func TestAMountPointMayHaveAnyName(t *testing.T) {
	const path = "/a b\\040\n\t\r\v\u00a0\xe9,#"
	kernel := strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace(path)
	if table := Parse("1 2 0:3 / " + kernel + " rw - fuse.distrifs host rw\n"); len(table) != 1 || table[0].Path != path {
		t.Errorf("mountinfo: %q", table)
	}
	if table := ParseFstab("host " + printable.FstabField(path) + " distrifs _netdev 0 0\n"); len(table) != 1 || table[0].Path != path {
		t.Errorf("fstab: %q", table)
	}
}

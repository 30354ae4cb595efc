package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestFullTables(t *testing.T) {
	for _, c := range []struct {
		share    float64
		severity Severity
		text     string
	}{
		{0.799, OK, ""},
		{0.8, Warning, "table_near_limit: The master's table of inodes is 80% full. Delete files and empty the trash."},
		{1, Critical, "table_full: The master's table of inodes is full"},
	} {
		s := healthy(3)
		s.FullestTable = &pb.TableFill{Table: "inodes", Share: c.share}
		v, text := Of(s, time.Now()), ""
		for _, p := range v.Problems {
			text += p.Code + ": " + p.Summary + " " + p.Remedy
		}
		if v.Severity != c.severity || !strings.Contains(text, c.text) {
			t.Errorf("%+v: %+v", c, v)
		}
	}
}

func TestFullMemory(t *testing.T) {
	const rest = "User 1001 has the most, about 60 MiB. Of the volumes, \"/job\" has the most, about 50 MiB. " +
		"Delete files, extended attributes, snapshots or the trash, or restart the master m2:7000 with more than its 400 MiB of memory."
	for _, c := range []struct {
		used     uint64
		severity Severity
		text     string
	}{
		{74, OK, ""},
		{75, Warning, "memory_near_limit: Metadata takes 75 of the 100 MiB that the masters' memory allows. " + rest},
		{90, Warning, "so creating files fails for its heaviest users. " + rest},
		{100, Critical, "memory_full: Metadata takes 100 of the 100 MiB that the masters' memory allows, so creating files fails. " + rest},
	} {
		s := healthy(3)
		s.MetadataMemory = &pb.MetadataMemory{
			UsedBytes: c.used << 20, LimitBytes: 100 << 20, HeavyLimitBytes: 90 << 20, Master: "m2:7000", MasterBytes: 400 << 20,
			User: 1001, UserBytes: 60 << 20, Path: "/job", VolumeBytes: 50 << 20,
		}
		v, text := Of(s, time.Now()), ""
		for _, p := range v.Problems {
			text += p.Code + ": " + p.Summary + " " + p.Remedy
		}
		if v.Severity != c.severity || !strings.Contains(text, c.text) {
			t.Errorf("%+v: %+v", c, v)
		}
	}
}

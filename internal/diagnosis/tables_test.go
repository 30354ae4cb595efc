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

package output

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestFirstRateCountsFromTheStartOfTheFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		bar := shownBar(&out, "loading")
		bar.Expect(100 << 20)
		advance := bar.File()
		time.Sleep(200 * time.Millisecond)
		advance(8 << 20)
		if !strings.Contains(out.String(), "(40 MiB/s)") {
			t.Errorf("8 MiB in 0.2 s are shown as %q", out.String())
		}
	})
}

package machine

import "testing"

func TestFilesAndConnectionsShareOneBudget(t *testing.T) {
	for _, c := range []struct{ budget, wanted, files, connections int }{
		{0, 16384, 1, 1},
		{768, 16384, 384, 384},
		{768, 100, 100, 668},
		{768, 0, 0, 768},
		{49152, 16384, 16384, 32768},
		{393216, 16384, 16384, 65536},
		{393216, 1 << 20, 327680, 65536},
	} {
		if files, connections := divide(c.budget, c.wanted); files != c.files || connections != c.connections {
			t.Errorf("%+v: got %d files and %d connections", c, files, connections)
		}
	}
}

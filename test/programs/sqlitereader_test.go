package programs

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// cachedPages counts the pages of a file in the page cache.
func cachedPages(t *testing.T, f *os.File) uint64 {
	t.Helper()
	var stat unix.Cachestat_t
	err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0)
	if err == unix.ENOSYS {
		t.Skip("this kernel lacks cachestat(2)")
	}
	expect.NoError(t, err)
	return stat.Cache
}

// A reader keeps the page cache beside a writer on another mount. It sees every commit, also when the
// database grows and shrinks.
func TestSQLiteReaderKeepsThePageCache(t *testing.T) {
	s := newWALSceneAmid(t, -1)                                        // background activity drops pages
	writing, caching := s.Mount(), s.Mount("-o", "cache-shared=never") // which has no effect
	const rows, name = 300, "data.db"
	insert := fmt.Sprintf(`WITH RECURSIVE n(i) AS (VALUES(1) UNION ALL SELECT i+1 FROM n WHERE i < %d)
		INSERT INTO t SELECT 0, zeroblob(1000) FROM n;`, rows)
	writer := s.start(writing, name)
	writer.expect(fmt.Sprintf(`PRAGMA page_size=%d; CREATE TABLE t(n, filler); %s SELECT count(*) FROM t;`, os.Getpagesize(), insert), fmt.Sprint(rows))

	reader := s.start(caching, name)
	reader.expect(`PRAGMA cache_size=1; SELECT count(*) FROM t;`, fmt.Sprint(rows))
	f, err := os.Open(filepath.Join(caching.Path, name))
	expect.NoError(t, err)
	defer f.Close()
	reader.expect(`SELECT sum(n) FROM t;`, "0")
	if cachedPages(t, f) == 0 {
		t.Error("no page is cached after a scan")
	}

	for round := range 12 {
		change := []string{insert, "", fmt.Sprintf("DELETE FROM t WHERE rowid > %d; VACUUM;", rows)}[round%3]
		const summary = ` SELECT count(*), sum(n), sum(length(filler)) FROM t;`
		want := strings.TrimSpace(writer.run(change + ` UPDATE t SET n = n + 1;` + summary))
		reader.expect(summary, want)
		reader.expect(`PRAGMA integrity_check;`, "ok")
	}
	reader.expect(`UPDATE t SET n = 1; SELECT changes();`, fmt.Sprint(rows))
	writer.expect(`SELECT sum(n) FROM t;`, fmt.Sprint(rows))
}

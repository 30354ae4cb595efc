package openfile

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/test/memcluster"
)

// fallocate commits the file, and then holds the token while the master waits for the credit.
func TestCreditRecallDoesNotWaitForACommittedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		f := newFixture(t, memcluster.Options{})
		h := f.create("f")
		f.write(h, noise(1, 1000), 0)
		must(t, h.ino.committing.acquire(ctx, "fallocate"))
		defer h.ino.committing.release()
		answered := make(chan error, 1)
		go func() { answered <- f.CommitNewBlocks(ctx, func(credit.Payer) bool { return true }, false) }()
		if synctest.Wait(); len(answered) > 0 {
			t.Fatal("answered before the commit")
		}
		must(t, h.ino.commit(ctx, commit.Flush, nil))
		must(t, <-answered)
	})
}

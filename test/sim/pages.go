package sim

import (
	"bytes"

	"github.com/distrifs/distrifs/proto"
	equal "github.com/distrifs/distrifs/test/internal/replicas"
)

// The page file is read and overwritten in whole blocks, as a database or a disk image is. All its
// blocks have the same checksum, so a replica that has missed a write differs only in its bytes.

const (
	pageFile  = "pages"
	pageSize  = proto.BlockSize
	pageCount = 24
)

// pagePattern is pattern for the page file.
func pagePattern(number uint8, off int64, n int) []byte {
	p := pattern(number, off, n)
	equal.EqualizeChecksums(p, off)
	return p
}

// decodePages is decode for whole blocks of the page file. A block's checksum counts as part of the
// write that it belongs to.
func decodePages(p []byte, off int64) (c content) {
	for ; len(p) >= pageSize; p, off = p[pageSize:], off+pageSize {
		for _, r := range decode(p[:equal.BodySize], off) {
			c = c.add(r.n, r.number)
		}
		last, sum := c[len(c)-1].number, make([]byte, pageSize-equal.BodySize)
		if last != 0 && last != garbage {
			sum = pagePattern(last, off, pageSize)[equal.BodySize:]
		}
		if !bytes.Equal(p[equal.BodySize:pageSize], sum) {
			last = garbage
		}
		c = c.add(int64(len(sum)), last)
	}
	return c.add(int64(len(p)), garbage)
}

// toPages moves a call onto whole blocks of the page file.
func (w *worker) toPages(c fileCall) fileCall {
	first, count := w.random.Int64N(pageCount), 1+w.random.Int64N(2)
	switch {
	case c.what == "truncate":
		c = fileCall{what: "size"}
	case c.what == "write" || c.what == "read" && c.n < chunkSize:
		c.off, c.n = first*pageSize, count*pageSize
	}
	return c
}

// fillPages writes all blocks, so that every later write is an overwrite.
func (w *worker) fillPages() {
	w.makeFileCall(pageFile, fileCall{what: "write", n: (pageCount + 1) * pageSize, number: w.number(pageFile)})
	w.makeFileCall(pageFile, fileCall{what: "sync"})
}

// overwritePage overwrites a block or two, and usually syncs.
func (w *worker) overwritePage() {
	if number := w.number(pageFile); number < maxWrites {
		w.makeFileCall(pageFile, w.toPages(fileCall{what: "write", number: number}))
	}
	if w.random.IntN(4) > 0 {
		w.makeFileCall(pageFile, fileCall{what: "sync"})
	}
}

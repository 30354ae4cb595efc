package state

import (
	"bytes"
	"slices"
)

// indexedXattrs is the number of attributes from which an inode gets an index. Walking the list
// would make setting n of them take n² steps, and slow down every other change of the inode.
const indexedXattrs = 64

// xattrIndex is derived from an inode's list of attributes, and lasts until that is empty. A frozen
// copy of the tables has none.
type xattrIndex struct {
	blocks        []ref // in the order of the list
	names, values int   // bytes
}

// search returns the position of a name, or where it would stand.
func (x *xattrIndex) search(a *arena, name []byte) (int, bool) {
	return slices.BinarySearchFunc(x.blocks, name, func(r ref, name []byte) int {
		return bytes.Compare(xattrName(a.block(r)), name)
	})
}

// xattrTotals counts an inode's attributes, and adds up the bytes of their names and of their values.
func (t retention) xattrTotals(slot uint32) (count, names, values int) {
	first := t.xattrs(slot)
	if first == 0 {
		return 0, 0, 0
	}
	if x := t.xattrIndexes[slot]; x != nil {
		return len(x.blocks), x.names, x.values
	}
	for r, a := first, t.arenaOf(slot); r != 0; count++ {
		x := a.block(r)
		r, names, values = xattrNext(x), names+len(xattrName(x)), values+a.blobLen(xattrValue(x))
	}
	return count, names, values
}

// indexXattr follows the addition of an attribute to the list.
func (e editor) indexXattr(r ref, name, value []byte) {
	if x := e.t.xattrIndexes[e.slot]; x != nil {
		i, _ := x.search(e.arena(), name)
		x.blocks, x.names, x.values = slices.Insert(x.blocks, i, r), x.names+len(name), x.values+len(value)
		return
	}
	if count, names, values := (retention{e.t}).xattrTotals(e.slot); count >= indexedXattrs {
		x := &xattrIndex{names: names, values: values}
		for r := e.t.xattrs(e.slot); r != 0; r = xattrNext(e.arena().block(r)) {
			x.blocks = append(x.blocks, r)
		}
		e.t.xattrIndexes[e.slot] = x
	}
}

// unindexXattr precedes the release of an attribute.
func (e editor) unindexXattr(name []byte, valueLen int) {
	x := e.t.xattrIndexes[e.slot]
	if x == nil {
		return
	}
	i, _ := x.search(e.arena(), name)
	if x.blocks, x.names, x.values = slices.Delete(x.blocks, i, i+1), x.names-len(name), x.values-valueLen; len(x.blocks) == 0 {
		delete(e.t.xattrIndexes, e.slot)
	}
}

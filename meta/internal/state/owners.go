package state

// ownerRecord is a user, group, volume and policy that inodes have. There are few of them, so the
// record of an inode has a number of 32 bits in their place. Numbers are nothing that a
// checkpoint or an answer tells of.
type ownerRecord struct {
	ownerKey
	uses uint32 // by inodes; of a free slot the next one
}

type ownerKey struct{ uid, gid, volume, policy uint32 }

func (o *ownerRecord) freeLink() *uint32 { return &o.uses }

// owners are the pairs in use.
type owners struct {
	slab[ownerRecord, *ownerRecord]
	numbers map[ownerKey]uint32 // none in a frozen copy
}

func newOwners() owners {
	o := owners{slab: newSlab[ownerRecord](8), numbers: map[ownerKey]uint32{}}
	o.use(ownerKey{}) // root keeps number 1
	return o
}

func (o *owners) freeze() owners { return owners{slab: o.slab.freeze()} }

// use counts an inode of a pair and gives the pair's number.
func (o *owners) use(key ownerKey) uint32 {
	number, known := o.numbers[key]
	if !known {
		number = o.alloc()
		*o.mut(number) = ownerRecord{ownerKey: key}
		o.numbers[key] = number
	}
	o.mut(number).uses++
	return number
}

// drop takes an inode off a pair.
func (o *owners) drop(number uint32) {
	pair := o.mut(number)
	if pair.uses--; pair.uses == 0 {
		delete(o.numbers, pair.ownerKey)
		o.release(number)
	}
}

// owner gives user and group of an inode.
func (t *tables) owner(n *inode) ownerKey { return t.owners.get(t.ownerNumber(n)).ownerKey }

func (t *tables) ownerNumber(n *inode) uint32 {
	number := uint32(n.owner)
	if n.cold != 0 {
		number |= uint32(t.colds.get(n.cold).ownerHigh) << 16
	}
	return number
}

// putOwner sets user, group, volume and policy of an inode.
func (e editor) putOwner(key ownerKey) {
	before := e.t.ownerNumber(e.t.inodes.get(e.slot))
	number := e.t.owners.use(key)
	if before != 0 {
		e.t.owners.drop(before)
	}
	n := e.record()
	n.owner = uint16(number)
	if high := uint16(number >> 16); high != 0 || n.cold != 0 {
		e.t.colds.mut(e.needCold()).ownerHigh = high
	}
}

package proto

import (
	"fmt"

	"github.com/distrifs/distrifs/proto/pb"
)

// FeatureLevel selects the formats that a cluster may use. It is stored in the master's log and
// only an operator raises it, so installing new software never prevents a rollback.
type FeatureLevel uint32

// The feature levels; docs/UPGRADING.md lists their formats.
const (
	FeatureLevel1  FeatureLevel = 1 + iota // the first release, which states no level
	FeatureLevel2                          // log op codes 28 and 29, and checkpoint format 7
	FeatureLevel3                          // restores: log op codes 30 and 31, and checkpoint format 8
	FeatureLevel4                          // several masters; log op codes 32 and 33, and checkpoint format 9
	FeatureLevel5                          // identities and volumes: log op codes 34 to 37 and 40, and checkpoint format 10
	FeatureLevel6                          // policies, erasure coding and space: log op codes 42 to 63, and checkpoint format 11
	FeatureLevel7                          // search leases and chunk leases
	FeatureLevel8                          // tombstones: log op codes 64 to 67, and checkpoint format 12
	FeatureLevel9                          // log op codes 68 to 79, and checkpoint format 13
	FeatureLevel10                         // snapshots, quotas and trash: log op codes 80 to 127, and checkpoint format 14
	FeatureLevel11                         // mirrors, and flags in snapshots: log op code 128, and checkpoint format 15
	FeatureLevel12                         // log op codes 129 to 159, and checkpoint format 16
	FeatureLevel13                         // log op codes 160 to 191, and checkpoint format 17
	FeatureLevel14                         // the file "decommissioned" in a data directory
	FeatureLevel15                         // log op codes 192 to 223, and checkpoint format 18
	FeatureLevel16                         // log op codes 224 to 239, and checkpoint format 19
	FeatureLevel17                         // log op codes from 240, checkpoint format 20, and proofs, counts and histories in footers
)

// LevelRange is the range of feature levels that a program supports, both ends included.
type LevelRange struct{ Min, Max FeatureLevel }

// SupportedLevels returns the range of this software.
func SupportedLevels() LevelRange { return LevelRange{FeatureLevel1, FeatureLevel17} }

// LevelRangeOf decodes a peer's range. A peer that states none supports level 1 only.
func LevelRangeOf(wire *pb.LevelRange) LevelRange {
	return LevelRange{
		Min: max(FeatureLevel(wire.GetMin()), FeatureLevel1),
		Max: max(FeatureLevel(wire.GetMax()), FeatureLevel1),
	}
}

// Wire encodes the range.
func (r LevelRange) Wire() *pb.LevelRange {
	return &pb.LevelRange{Min: uint32(r.Min), Max: uint32(r.Max)}
}

// Contains reports whether level is in the range.
func (r LevelRange) Contains(level FeatureLevel) bool { return r.Min <= level && level <= r.Max }

// Overlaps reports whether the ranges have a level in common.
func (r LevelRange) Overlaps(other LevelRange) bool {
	return max(r.Min, other.Min) <= min(r.Max, other.Max)
}

func (r LevelRange) String() string {
	if r.Min == r.Max {
		return fmt.Sprintf("level %d", r.Min)
	}
	return fmt.Sprintf("levels %d to %d", r.Min, r.Max)
}

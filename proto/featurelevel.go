package proto

import (
	"fmt"

	"github.com/distrifs/distrifs/proto/pb"
)

// FeatureLevel selects the formats that a cluster may use. It is stored in the master's log. Above
// OldestLevel only an operator raises it, so installing new software does not prevent a rollback.
type FeatureLevel uint32

// The levels at which a cluster can run; test/upgrade/doc.go lists their formats.
const (
	OldestLevel    FeatureLevel = 16 // the highest of release 0.5.0; a master raises older stored data to it
	FeatureLevel17 FeatureLevel = 17 // log op codes from 240, checkpoint format 20, and proofs, counts and histories in footers
)

// LevelRange is the range of feature levels that a program supports, both ends included.
type LevelRange struct{ Min, Max FeatureLevel }

// SupportedLevels returns the range of this software.
func SupportedLevels() LevelRange { return LevelRange{OldestLevel, FeatureLevel17} }

// LevelRangeOf decodes a peer's range. A peer that states none supports level 1 only.
func LevelRangeOf(wire *pb.LevelRange) LevelRange {
	return LevelRange{
		Min: max(FeatureLevel(wire.GetMin()), 1),
		Max: max(FeatureLevel(wire.GetMax()), 1),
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

// OldClusterStep is the advice for a cluster whose masters are older than release 0.5.0.
const OldClusterStep = `follow "From an earlier release" in docs/UPGRADING.md`

// LacksMasters explains ErrUnimplemented from the service Masters, which 0.1.0 did not have.
const LacksMasters = "that is not a master, or is older than release 0.5.0; for the latter, " + OldClusterStep

// CheckRelease refuses a peer that is older than release 0.5.0, and gives the upgrade step. role is
// the kind of program, such as "client".
func CheckRelease(role string, supported LevelRange) error {
	if supported.Max >= OldestLevel {
		return nil
	}
	return E(NotSupported, "", "", "this "+role+" is older than release 0.5.0, so the cluster refuses it; upgrade it")
}

// CheckClusterLevel refuses a cluster whose master reports a level below OldestLevel, and gives the
// upgrade step. A master of 0.1.0 reports 0.
func CheckClusterLevel(op, subject string, reported uint32) error {
	if FeatureLevel(reported) >= OldestLevel {
		return nil
	}
	return E(NotSupported, op, subject, fmt.Sprintf(
		"the cluster is at feature level %d; if its masters run 0.5.0, run 'distrifs feature-level %d', and otherwise %s",
		max(reported, 1), OldestLevel, OldClusterStep))
}

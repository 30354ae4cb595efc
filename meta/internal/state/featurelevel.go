package state

import (
	"fmt"

	"github.com/distrifs/distrifs/proto"
)

// FeatureLevel returns the cluster's feature level.
func (s *State) FeatureLevel() proto.FeatureLevel { return s.level }

// RaiseFeatureLevel sets the cluster's feature level. Invalid: it is below the current one.
type RaiseFeatureLevel struct{ Level proto.FeatureLevel }

func (*RaiseFeatureLevel) Op() Op                     { return OpRaiseFeatureLevel }
func (c *RaiseFeatureLevel) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *RaiseFeatureLevel) fields(f codec) codec {
	f = f.u32((*uint32)(&c.Level))
	return f.require(c.Level <= proto.SupportedLevels().Max) // so that replay stops at this record
}

func (c *RaiseFeatureLevel) apply(s *State) Result {
	if c.Level < s.level {
		return Result{Kind: proto.Invalid}
	}
	if s.level < 9 && c.Level >= 9 {
		s.beginFootprints()
	}
	if s.level < 12 && c.Level >= 12 {
		s.beginComparison()
	}
	s.level = c.Level
	return Result{}
}

// checkpointFormatAt returns the newest format that every master supporting level can read.
func checkpointFormatAt(level proto.FeatureLevel) uint32 {
	switch level {
	case 1:
		return checkpointFormatLevel1
	case 2:
		return checkpointFormatLevel2
	case 3:
		return checkpointFormatLevel3
	case 4:
		return checkpointFormatLevel4
	case 5:
		return checkpointFormatLevel5
	case 6, 7:
		return checkpointFormatLevel6
	case 8:
		return checkpointFormatLevel8
	case 9:
		return checkpointFormatLevel9
	case 10:
		return checkpointFormatLevel10
	case 11:
		return checkpointFormatLevel11
	case 12:
		return checkpointFormatLevel12
	case 13, 14:
		return checkpointFormatLevel13
	case 15:
		return checkpointFormatLevel15
	case 16:
		return checkpointFormatLevel16
	}
	return checkpointFormat
}

func (l *loader) loadFeatureLevel() {
	l.level = proto.FeatureLevel(l.u32())
	l.check(l.level > 1, "feature level out of range")
	if supported := proto.SupportedLevels(); l.err == nil && l.level > supported.Max {
		l.err = proto.E(proto.NewerFormat, "load", "checkpoint", fmt.Sprintf(
			"the cluster is at feature level %d and this software supports %v: use a newer one",
			l.level, supported))
	}
}

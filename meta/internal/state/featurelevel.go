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
	if s.level < proto.FeatureLevel9 && c.Level >= proto.FeatureLevel9 {
		s.beginFootprints()
	}
	if s.level < proto.FeatureLevel12 && c.Level >= proto.FeatureLevel12 {
		s.beginComparison()
	}
	s.level = c.Level
	return Result{}
}

// checkpointFormatAt returns the newest format that every master supporting level can read.
func checkpointFormatAt(level proto.FeatureLevel) uint32 {
	switch level {
	case proto.FeatureLevel1:
		return checkpointFormatLevel1
	case proto.FeatureLevel2:
		return checkpointFormatLevel2
	case proto.FeatureLevel3:
		return checkpointFormatLevel3
	case proto.FeatureLevel4:
		return checkpointFormatLevel4
	case proto.FeatureLevel5:
		return checkpointFormatLevel5
	case proto.FeatureLevel6, proto.FeatureLevel7:
		return checkpointFormatLevel6
	case proto.FeatureLevel8:
		return checkpointFormatLevel8
	case proto.FeatureLevel9:
		return checkpointFormatLevel9
	case proto.FeatureLevel10:
		return checkpointFormatLevel10
	case proto.FeatureLevel11:
		return checkpointFormatLevel11
	case proto.FeatureLevel12:
		return checkpointFormatLevel12
	case proto.FeatureLevel13, proto.FeatureLevel14:
		return checkpointFormatLevel13
	case proto.FeatureLevel15:
		return checkpointFormatLevel15
	case proto.FeatureLevel16:
		return checkpointFormatLevel16
	}
	return checkpointFormat
}

func (l *loader) loadFeatureLevel() {
	l.level = proto.FeatureLevel(l.u32())
	l.check(l.level > proto.FeatureLevel1, "feature level out of range")
	if supported := proto.SupportedLevels(); l.err == nil && l.level > supported.Max {
		l.err = proto.E(proto.NewerFormat, "load", "checkpoint", fmt.Sprintf(
			"the cluster is at feature level %d and this software supports %v: use a newer one",
			l.level, supported))
	}
}

package client

import (
	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

// shortCircuits reports whether servers on this host are reached through unix sockets.
func (o *Options) shortCircuits() bool { return o.Dial == nil && !o.NoShortCircuit }

func (o *Options) dialer() dataauth.Dialer {
	d := dataauth.Dialer{Source: o.source, Network: o.Dial}
	if o.Dial == nil && o.NoShortCircuit {
		d.Network = dial.TCP
	}
	return d
}

func (o *Options) newDataPlane() dataPlane {
	options := pipeline.ClientOptions{Dial: o.dialer().Data, Logger: o.Logger}
	if o.source != nil {
		options.Outdated = o.source.Changed
	}
	data := pipeline.NewClient(options)
	if o.wrapData != nil {
		return o.wrapData(data)
	}
	return data
}

// openLocal returns how replicas on this host are opened for short-circuit reads, or nil.
func (o *Options) openLocal() func(string, uuid.UUID, proto.Version, proto.ChunkToken) (*loan.Replica, error) {
	switch borrow := o.Borrow; {
	case o.NoShortCircuit:
	case borrow != nil:
		return func(address string, chunk uuid.UUID, version proto.Version, _ proto.ChunkToken) (*loan.Replica, error) {
			return borrow(address, chunk, version)
		}
	case o.shortCircuits():
		return loan.NewBorrower(o.dialer().Loans).Borrow
	}
	return nil
}

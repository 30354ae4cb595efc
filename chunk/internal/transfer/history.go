package transfer

import (
	"context"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// HistoryExchanger is pipeline.Client.ExchangeHistory.
type HistoryExchanger func(ctx context.Context, chunk uuid.UUID, v proto.Version, peer pipeline.Hop, add changes.History) (changes.History, error)

// withHistory has the result of a copy command inherit a history, if the cluster keeps them.
func (w *Worker) withHistory(ctx context.Context, cmd *pb.CopyChunk, ofSource replica.HistoryFunc) context.Context {
	switch now := w.identity.Clock().Now(); {
	case now == 0 || w.network.History == nil:
		return ctx
	case cmd.Reflinked:
		return replica.WithHistory(ctx, replica.Known(changes.Created(now)))
	}
	return replica.WithHistory(ctx, ofSource)
}

// historyOf asks the source of a copy.
func (w *Worker) historyOf(from closingSource) replica.HistoryFunc {
	return func(ctx context.Context) (changes.History, error) {
		if peer, ok := from.(*remote); ok {
			return w.network.History(ctx, peer.chunk, peer.version, peer.from, changes.History{})
		}
		own := from.(*local)
		return w.store.ExchangeHistory(own.chunk, own.version, changes.History{})
	}
}

// historyOfShards asks one shard after the other. Those without data may lack the history.
func (w *Worker) historyOfShards(set *shardSet) replica.HistoryFunc {
	return func(ctx context.Context) (h changes.History, err error) {
		err = proto.E(proto.NoReplica, "read the history of", "chunk "+proto.ChunkID(set.coding.Chunk).String(), "no shard is available")
		for _, suspects := range []bool{false, true} {
			for shard := range set.coding.Shards {
				if !set.available(shard) || set.Suspect(shard) != suspects || set.layout.ShardLength(shard) == 0 && set.layout.Length > 0 {
					continue
				}
				r := set.request(shard, 0)
				if h, err = w.network.History(ctx, r.Chunk, r.Version, r.From, changes.History{}); err == nil {
					return h, nil
				}
			}
		}
		return h, err
	}
}

// passHistory gives a new shard the history of its chunk, before the shard is synced.
func (e *encoder) passHistory(ctx context.Context, shard int) error {
	if e.history == (changes.History{}) || e.exchange == nil || e.layout.ShardLength(shard) == 0 {
		return nil
	}
	r := e.request(shard, 0)
	_, err := e.exchange(ctx, r.Chunk, r.Version, r.From, e.history)
	return err
}

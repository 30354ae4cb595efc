package sim

import (
	"context"
	"fmt"
	"log/slog"
)

// counted maps the masters' log messages to the totals that they add to.
var counted = map[string]string{
	"discarding records of a former leader that were never committed":  "log truncations",
	"installed a snapshot from the leader":                             "snapshots installed",
	"handing over the leadership":                                      "handovers",
	"a master has been removed":                                        "members removed",
	"a master has caught up and now votes":                             "members promoted",
	"chunkserver is unreachable":                                       "chunkservers unreachable",
	"the log has failed":                                               "logs failed",
	"the log's disk is full: changes are refused until space is freed": "logs full",
}

// observer follows a master through its log, which costs no messages and works in a partition.
type observer struct {
	slog.Handler
	cluster *cluster
	member  *member
	process *process
}

func (c *cluster) observe(m *member, p *process) *slog.Logger {
	return slog.New(observer{c.log.With("on", m.name).Handler(), c, m, p})
}

func (o observer) Enabled(ctx context.Context, level slog.Level) bool {
	return !o.process.dead.Load() && (level >= slog.LevelInfo || o.Handler.Enabled(ctx, level))
}

func (o observer) Handle(ctx context.Context, r slog.Record) error {
	switch h := o.cluster.history; r.Message {
	case "master is ready":
		o.began()
	case "the masters have a leader":
		o.elected(r)
	default:
		if what := counted[r.Message]; what != "" {
			h.count(what)
			h.note("%s: %s", o.member.name, r.Message)
		}
	}
	return o.Handler.Handle(ctx, r)
}

func (o observer) began() {
	g, h := o.cluster.group, o.cluster.history
	h.note("%s serves", o.member.name)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.serving.name != o.member.name {
		g.serving = o.member
		h.count("failovers")
	}
}

// elected checks that no Raft term has two leaders.
func (o observer) elected(r slog.Record) {
	var term uint64
	var leader string
	r.Attrs(func(a slog.Attr) bool {
		switch a.Key {
		case "term":
			term = a.Value.Uint64()
		case "leader":
			leader = a.Value.String()
		}
		return true
	})
	g, h := o.cluster.group, o.cluster.history
	g.mu.Lock()
	defer g.mu.Unlock()
	if first, known := g.elected[term]; !known {
		g.elected[term] = leader
		h.count("elections")
		h.note("%s is elected in term %d", leader, term)
	} else if first != leader {
		h.violate(fmt.Errorf("both %s and %s were elected in term %d", first, leader, term))
	}
}

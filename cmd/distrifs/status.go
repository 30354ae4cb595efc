package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/verdict"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/reflect/protoreflect"
)

func statusCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the state of a cluster",
		Long: `Show the state of the masters, the chunkservers, space, replication and client sessions.
Counts that need attention are marked with <---.

Scripts should use --json. Its keys are the protocol's field names, for example
chunks.under_replicated, nodes[].alive and masters[].role.`,
		Example: `distrifs status
distrifs status --disks
distrifs status --master otherhost:9420 --json`,
	}
	disks := c.Flags().Bool("disks", false, "also list each disk and its scrub progress")
	asJSON := c.Flags().Bool("json", false, "print JSON")
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		if err := requireLeader(ctx, *master); err != nil {
			return err
		}
		return withRemotes(ctx, "status", []string{":/"}, *master, func(c *client.Client, _ location) error {
			reply, err := c.Status(ctx)
			if err != nil {
				return err
			}
			if len(reply.Masters) == 0 { // a master that predates groups
				reply.Masters = []*pb.MasterStatus{{
					Address: reply.Address, Role: "leader", Reachable: true, Version: reply.Version, Levels: reply.Levels,
				}}
			}
			if *asJSON {
				encoder := json.NewEncoder(os.Stdout)
				encoder.SetIndent("", "  ")
				return encoder.Encode(plain(reply.ProtoReflect()))
			}
			if err := printStatus(os.Stdout, reply); err != nil || !*disks {
				return err
			}
			return printDisks(os.Stdout, reply.Nodes, time.Now())
		})
	})
	return c
}

// plain turns a message into what encoding/json prints with the names of the
// .proto file, every field present, and numbers as numbers (protojson prints
// 64-bit ones as strings).
func plain(m protoreflect.Message) map[string]any {
	object := map[string]any{}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		value := m.Get(field)
		if !field.IsList() {
			object[field.TextName()] = plainValue(field, value)
			continue
		}
		list := make([]any, value.List().Len())
		for n := range list {
			list[n] = plainValue(field, value.List().Get(n))
		}
		object[field.TextName()] = list
	}
	return object
}

func plainValue(field protoreflect.FieldDescriptor, value protoreflect.Value) any {
	switch {
	case field.Kind() == protoreflect.MessageKind:
		return plain(value.Message())
	case field.FullName() == "distrifs.Policy.spread":
		return proto.Spread(value.Uint()).String()
	case field.FullName() == "distrifs.PolicyJob.path":
		return string(value.Bytes())
	}
	return value.Interface()
}

// printStatus writes the report for people.
func printStatus(w io.Writer, s *pb.StatusReply) error {
	head := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name, format string, args ...any) {
		fmt.Fprintf(head, "%s\t%s\n", name, fmt.Sprintf(format, args...))
	}
	dead := 0
	for _, n := range s.Nodes {
		if verdict.Dead(n) {
			dead++
		}
	}
	used := s.TotalBytes - min(s.FreeBytes, s.TotalBytes)
	row("cluster", "%s", s.Cluster)
	row("master", "%s, version %s, up %v, start #%d, using %s of memory", s.Address, s.Version,
		time.Duration(s.UptimeSeconds)*time.Second, proto.Epoch(s.Epoch).Start(), humanize.IBytes(s.MemoryBytes))
	if len(s.Masters) > 1 {
		row("masters", "%s", mastersText(s.Masters))
	}
	if s.StaleDirectory != "" {
		row("master", "REFUSES TO SERVE: %s", printable(s.StaleDirectory))
	}
	if pending := s.Restore.GetPending(); pending != "" {
		row("restore", "NOT SERVING YET: %s", printable(pending))
	} else if at := s.Restore.GetTime(); at != 0 {
		row("restore", "restored from a backup on %s", time.Unix(at, 0).Format(time.DateTime))
	}
	row("security", "%s", securityText(s.Security))
	row("feature level", "%s", featureLevelText(s))
	row("log", "at record %s, checkpoint at %s", count(s.LogIndex), count(s.CheckpointIndex))
	if s.LogFault != "" {
		row("log", "NOT ACCEPTING CHANGES: %s", s.LogFault)
	}
	if s.Backup.GetDir() != "" {
		row("backup", "%s", backupText(s.Backup))
	}
	if s.SafeMode {
		row("safe mode", "on: repair and deletion are paused until enough chunks have been reported")
	}
	row("chunkservers", "%d, %s", len(s.Nodes), flag(dead, "dead"))
	if n := verdict.InService(s); n < s.MinReplicas {
		row("writes", "BLOCKED: chunkservers in service: %d, but a write needs %d  <---", n, s.MinReplicas)
	}
	row("space", "%s raw, %s used (%s), %s free", humanize.IBytes(s.TotalBytes), humanize.IBytes(used), percent(used, s.TotalBytes), humanize.IBytes(s.FreeBytes))
	row("files", "%s regular, %s directories, %s other", count(s.Files), count(s.Directories), count(s.OtherInodes))
	chunks := s.Chunks
	if chunks == nil {
		chunks = &pb.ChunkStatus{}
	}
	row("chunks", "%s (chunk size %s, replicas %d, minimum %d)", count(chunks.Total), humanize.IBytes(s.ChunkSize), s.Replicas, s.MinReplicas)
	if p := proto.PolicyOf(s.Policies.GetDefaultPolicy()); !isPlain(p) {
		row("  default policy", "%v", p)
	}
	few, none := "with too few replicas", "with no valid replica"
	if c := chunks.Coding; c.GetCoded() > 0 {
		row("  erasure-coded", "%s, %s, %s", count(c.Coded), flag(int(c.Degraded), "degraded"), flag(int(c.Lost), "lost"))
		few, none = few+" or shards", none+" or too few shards to decode"
	}
	row("  under-replicated", "%s", flag(int(chunks.UnderReplicated), few))
	row("  missing", "%s", flag(int(chunks.Missing), none))
	row("  misplaced", "%s", flag(int(chunks.Misplaced), verdict.Misplacement(s)))
	row("  corrupt replicas", "%s", flag(int(chunks.CorruptReplicas), "awaiting replacement"))
	row("  repair", "%s", printable(verdict.RepairText(s)))
	for _, line := range verdict.Conversions(s) {
		row("  converting", "%s", printable(line))
	}
	if s.Rebalancing {
		row("  rebalancing", "in progress; stop it with 'distrifs rebalance --cancel'")
	}
	row("  being written", "%s new or preallocated", count(chunks.Assigned))
	row("  being deleted", "%s", count(chunks.ToDelete))
	if n := quarantined(s.Nodes...); n > 0 {
		row("  quarantined", "%s replicas; see 'distrifs quarantine'", count(n))
	}
	row("leases", "%s held, %s recalls sent, %s requests waiting", count(s.Leases), count(s.Recalls), count(s.Claims))
	if err := head.Flush(); err != nil {
		return err
	}
	if len(s.Masters) > 1 {
		fmt.Fprintln(w)
		if err := printMasters(w, s.Masters); err != nil {
			return err
		}
	}
	if err := printNodes(w, s.Nodes); err != nil {
		return err
	}
	for _, r := range s.Refused {
		fmt.Fprintf(w, "chunkserver on %s REFUSED: %s\n", printable(r.Address), printable(r.Reason))
	}
	fmt.Fprintln(w)
	return printSessions(w, s.Sessions)
}

func backupText(b *pb.BackupStatus) string {
	text := "none yet in " + printable(b.Dir)
	if b.File != "" {
		text = fmt.Sprintf("%s, %v old", printable(b.File), time.Duration(b.AgeSeconds)*time.Second)
	}
	if b.Fault != "" {
		text += fmt.Sprintf("; FAILED: %s  <---", printable(b.Fault))
	}
	return text
}

func printSessions(w io.Writer, sessions []*pb.SessionStatus) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "session\tclient\tlast seen\topen files\tfeature level\n")
	for _, s := range sessions {
		level := "unknown"
		if s.Levels != nil {
			level = fmt.Sprint(proto.LevelRangeOf(s.Levels).Max)
		}
		fmt.Fprintf(table, "%d\t%s\t%s\t%d\t%s\n", s.Session, printable(s.Client), ago(s.LastHeardMs), s.OpenFiles, level)
	}
	return table.Flush()
}

func count(n uint64) string { return humanize.Comma(int64(n)) }

// flag makes a number that ought to be 0 stand out when it is not.
func flag(n int, what string) string {
	if n == 0 {
		return "0 " + what
	}
	return fmt.Sprintf("%s %s  <---", humanize.Comma(int64(n)), what)
}

// ago rounds a time in milliseconds to what people read.
func ago(ms uint64) string {
	d := time.Duration(ms) * time.Millisecond
	if d < time.Minute {
		return fmt.Sprintf("%.1f s ago", d.Seconds())
	}
	return d.Round(time.Second).String() + " ago"
}

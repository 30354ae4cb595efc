package render

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Status writes the text form of the status report.
func Status(w io.Writer, s *pb.StatusReply) error {
	head := output.Table(w)
	row := func(name, format string, args ...any) {
		fmt.Fprintf(head, "%s\t%s\n", name, fmt.Sprintf(format, args...))
	}
	dead, awaited := 0, 0
	for _, n := range s.Nodes {
		if diagnosis.Dead(n) {
			dead++
		} else if diagnosis.Awaited(n) {
			awaited++
		}
	}
	row("cluster", "%s", s.Cluster)
	row("master", "%s, version %s, up %v, start #%d, using %s of memory", s.Address, s.Version,
		time.Duration(s.UptimeSeconds)*time.Second, proto.Epoch(s.Epoch).Start(), humanize.IBytes(s.MemoryBytes))
	if len(s.Masters) > 1 {
		row("masters", "%s", mastersText(s.Masters))
	}
	if s.StaleDirectory != "" {
		row("master", "REFUSES TO SERVE: %s", output.Printable(s.StaleDirectory))
	}
	if pending := s.Restore.GetPending(); pending != "" {
		row("restore", "NOT SERVING YET: %s", output.Printable(pending))
	} else if at := s.Restore.GetTime(); at != 0 {
		row("restore", "restored from a backup on %s", time.Unix(at, 0).Format(time.DateTime))
	}
	row("security", "%s", securityText(s.Security))
	for _, exposure := range diagnosis.Exposures(s) {
		row("risk", "%s", exposure)
	}
	row("feature level", "%s", FeatureLevel(s))
	row("log", "at record %s, checkpoint at %s", output.Count(s.LogIndex), output.Count(s.CheckpointIndex))
	if s.LogFault != "" {
		row("log", "NOT ACCEPTING CHANGES: %s", s.LogFault)
	}
	if b := s.StoredBackup; b != nil {
		row("backup", "%s", storedBackupText(b))
	}
	for _, m := range diagnosis.Backups(s) {
		if len(s.Masters) > 1 {
			row("backup", "on %s: %s", output.Printable(m.Address), backupText(m.Backup))
		} else {
			row("backup", "%s", backupText(m.Backup))
		}
	}
	if s.SafeMode {
		row("safe mode", "on: repair and deletion are paused until enough chunks have been reported")
	}
	row("chunkservers", "%d, %s", len(s.Nodes), output.Highlight(dead, "dead"))
	if awaited > 0 {
		row("  awaited", "%d yet to reach the new leader, so the figures below are incomplete", awaited)
	} else if n := diagnosis.InService(s); n < s.MinReplicas {
		row("writes", "BLOCKED: chunkservers in service: %d, but a write needs %d  <---", n, s.MinReplicas)
	}
	if s.Usable != nil && s.Usable.FreeBytes == 0 && diagnosis.InService(s) < s.MinReplicas {
		row("space", "none is usable until more chunkservers are in service")
	} else if s.Usable != nil {
		row("space", "%s", spaceText(s.Usable.TotalBytes, s.Usable.FreeBytes))
	}
	row("raw disk space", "%s", spaceText(s.TotalBytes, s.FreeBytes))
	row("files", "%s regular, %s directories, %s other", output.Count(s.Files), output.Count(s.Directories), output.Count(s.OtherInodes))
	chunks := s.Chunks
	if chunks == nil {
		chunks = &pb.ChunkStatus{}
	}
	row("chunks", "%s (chunk size %s, replicas %d, minimum %d)", output.Count(diagnosis.Chunks(s)), humanize.IBytes(s.ChunkSize), s.Replicas, s.MinReplicas)
	if p := proto.PolicyOf(s.Policies.GetDefaultPolicy()); !IsPlain(p) {
		row("  default policy", "%v", p)
	}
	for _, use := range diagnosis.OtherPolicies(s) {
		row("  other policy", "%s: %s", output.Printable(diagnosis.PolicyName(use)), output.Chunks(use.Chunks))
	}
	few, none := "with too few replicas", "with no valid replica"
	if c := chunks.Coding; c.GetCoded() > 0 {
		row("  erasure-coded", "%s, %s, %s", output.Count(c.Coded), output.Highlight(int(c.Degraded), "degraded"), output.Highlight(int(c.Lost), "lost"))
		few, none = few+" or shards", none+" or too few shards to decode"
	}
	row("  under-replicated", "%s", output.Highlight(int(chunks.UnderReplicated), few))
	row("  missing", "%s", output.Highlight(int(chunks.Missing), none))
	row("  misplaced", "%s", output.Highlight(int(chunks.Misplaced), diagnosis.Misplacement(s)))
	row("  corrupt replicas", "%s", output.Highlight(int(chunks.CorruptReplicas), "awaiting replacement"))
	row("  repair", "%s", output.Printable(diagnosis.RepairText(s)))
	for _, line := range diagnosis.Conversions(s) {
		row("  converting", "%s", output.Printable(line))
	}
	if s.Rebalancing {
		row("  rebalancing", "in progress; stop it with 'distrifs rebalance --cancel'")
	}
	row("  reserved", "%s more, for new data", output.Count(chunks.Assigned))
	row("  being deleted", "%s", output.Count(chunks.ToDelete))
	if n := Quarantined(s.Nodes...); n > 0 {
		row("  quarantined", "%s replicas; see 'distrifs quarantine'", output.Count(n))
	}
	row("leases", "%s held, %s recalls sent, %s requests waiting", output.Count(s.Leases), output.Count(s.Recalls), output.Count(s.Claims))
	if err := head.Flush(); err != nil {
		return err
	}
	if len(s.Masters) > 1 {
		fmt.Fprintln(w)
		if err := Masters(w, s.Masters); err != nil {
			return err
		}
	}
	if err := printNodes(w, s.Nodes); err != nil {
		return err
	}
	for _, r := range s.Refused {
		fmt.Fprintf(w, "chunkserver on %s REFUSED: %s\n", output.Printable(r.Address), output.Printable(r.Reason))
	}
	fmt.Fprintln(w)
	return Sessions(w, s.Sessions)
}

func spaceText(total, free uint64) string {
	used := total - min(free, total)
	return fmt.Sprintf("%s, %s used (%s), %s free", humanize.IBytes(total), humanize.IBytes(used), output.Percent(used, total), humanize.IBytes(free))
}

func storedBackupText(b *pb.BackupStatus) string {
	text := "none yet on the chunkservers"
	if b.File != "" {
		text = fmt.Sprintf("on %s %s, %v old", english.PluralWord(len(b.Nodes), "chunkserver", ""),
			strings.Trim(fmt.Sprint(b.Nodes), "[]"), time.Duration(b.AgeSeconds)*time.Second)
	}
	if b.Fault != "" {
		text += fmt.Sprintf("; FAILED: %s  <---", output.Printable(b.Fault))
	} else if b.Current {
		text += "; nothing has changed since"
	}
	return text
}

func backupText(b *pb.BackupStatus) string {
	text := "none yet in " + output.Printable(b.Dir)
	if b.File != "" {
		text = fmt.Sprintf("%s, %v old", output.Printable(b.File), time.Duration(b.AgeSeconds)*time.Second)
	}
	if b.Fault != "" {
		text += fmt.Sprintf("; FAILED: %s  <---", output.Printable(b.Fault))
	} else if b.Overdue {
		text += "; OVERDUE  <---"
	}
	return text
}

// securityText is a line of the status report.
func securityText(s *pb.SecurityStatus) string {
	switch s.GetMode() {
	case "secure":
		text := "secure, " + english.Plural(int(s.Identities), "identity", "identities")
		if s.Rotating {
			text += "; the old CA is still trusted: finish with 'distrifs ca rotate'"
		}
		return text
	case "converting":
		return "STILL OPEN: the conversion is not finished; continue with 'distrifs secure'"
	}
	return "OPEN: anyone who reaches a server's port has full access; see 'distrifs secure --help'"
}

// FeatureLevel gives the level and the progress of an upgrade.
func FeatureLevel(s *pb.StatusReply) string {
	level, newest := proto.FeatureLevel(s.FeatureLevel), proto.LevelRangeOf(s.Levels).Max
	if level >= newest {
		return fmt.Sprint(level)
	}
	for _, m := range s.Masters {
		if m.Levels != nil && !proto.LevelRangeOf(m.Levels).Contains(newest) {
			return fmt.Sprintf("%d; level %d is not yet supported by the master on %s", level, newest, output.Printable(m.Address))
		}
	}
	var nodes, sessions int
	for _, n := range s.Nodes {
		if (n.Alive || !n.Decommissioned) && !proto.LevelRangeOf(n.Levels).Contains(newest) {
			nodes++
		}
	}
	for _, session := range s.Sessions {
		if !proto.LevelRangeOf(session.Levels).Contains(newest) {
			sessions++
		}
	}
	var behind []string
	if nodes > 0 {
		behind = append(behind, fmt.Sprint(nodes, " of the chunkservers"))
	}
	if sessions > 0 {
		behind = append(behind, fmt.Sprint(sessions, " of the clients"))
	}
	if len(behind) == 0 {
		return fmt.Sprintf("%d; 'distrifs feature-level %d' completes the upgrade", level, newest)
	}
	return fmt.Sprintf("%d; level %d is not yet supported by %s", level, newest, strings.Join(behind, " and "))
}

// Sessions writes the table of client sessions.
func Sessions(w io.Writer, sessions []*pb.SessionStatus) error {
	table := output.Table(w)
	limits := func(s *pb.SessionStatus) string { return loadreport.DescribeLimits(s.Limits) }
	limited := slices.ContainsFunc(sessions, func(s *pb.SessionStatus) bool { return limits(s) != loadreport.DescribeLimits(nil) })
	fmt.Fprint(table, "session\tclient\tlast seen\topen files\tfeature level")
	if limited {
		fmt.Fprint(table, "\tlimits")
	}
	fmt.Fprintln(table)
	for _, s := range sessions {
		level := "unknown"
		if s.Levels != nil {
			level = fmt.Sprint(proto.LevelRangeOf(s.Levels).Max)
		}
		fmt.Fprintf(table, "%d\t%s\t%s\t%d\t%s", s.Session, output.Printable(s.Client), output.Ago(s.LastHeardMs), s.OpenFiles, level)
		if limited {
			fmt.Fprint(table, "\t", limits(s))
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}

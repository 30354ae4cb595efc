package inquiry

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/rawjson"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// printer prints each file when it is complete, so a list of any length takes little memory.
type printer struct {
	w             *bufio.Writer
	warnings      io.Writer
	asJSON, brief bool

	current     *pb.FoundFile // the next message may continue it
	printed     int
	provisional bool
}

func newPrinter(w, warnings io.Writer, asJSON, brief bool) *printer {
	return &printer{w: bufio.NewWriter(w), warnings: warnings, asJSON: asJSON, brief: brief}
}

func (p *printer) add(reply *pb.FindFilesReply) error {
	p.provisional = p.provisional || reply.Provisional
	for _, f := range reply.Files {
		if p.continues(f) {
			p.current.Chunks = append(p.current.Chunks, f.Chunks...)
			continue
		}
		p.print()
		p.current = f
	}
	return p.w.Flush()
}

func (p *printer) continues(f *pb.FoundFile) bool {
	c := p.current
	return c != nil && f.Inode != 0 && f.Inode == c.Inode && bytes.Equal(f.Path, c.Path) && f.KeptBy == c.KeptBy &&
		(len(c.Chunks) == 0 || len(f.Chunks) == 0 || f.Chunks[0].Index > c.Chunks[len(c.Chunks)-1].Index)
}

// finish ends the output. After an error it leaves JSON unclosed, so that no script takes it for all.
func (p *printer) finish(err error) error {
	switch p.print(); {
	case err != nil:
	case p.asJSON && p.printed == 0:
		fmt.Fprintf(p.w, "{\n  \"files\": [],\n  \"provisional\": %v\n}\n", p.provisional)
	case p.asJSON:
		fmt.Fprintf(p.w, "\n  ],\n  \"provisional\": %v\n}\n", p.provisional)
	case p.printed == 0:
		fmt.Fprintln(p.warnings, "no files")
	}
	if p.provisional && !p.asJSON {
		fmt.Fprintln(p.warnings, "warning: chunkservers are still reporting to a new leader, so the states may change")
	}
	return cmp.Or(err, p.w.Flush())
}

func (p *printer) print() {
	f := p.current
	if f == nil {
		return
	}
	name := displayName(string(f.Path), f.Inode)
	if f.KeptBy == "trash" {
		name += " (in the trash)"
	}
	switch {
	case p.asJSON:
		text, _ := rawjson.MarshalIndent(fileJSON(f), "    ") // it has only strings and integers
		if p.printed == 0 {
			fmt.Fprintf(p.w, "{\n  \"files\": [\n    %s", text)
		} else {
			fmt.Fprintf(p.w, ",\n    %s", text)
		}
	case p.brief:
		if p.printed == 0 {
			fmt.Fprintf(p.w, "%-8s  %7s  %s\n", "state", "chunks", "path")
		}
		fmt.Fprintf(p.w, "%-8s  %7s  %s\n", worstState(f), output.Count(uint64(len(f.Chunks))), name)
	default:
		printChunks(p.w, name, f)
	}
	p.current = nil
	p.printed++
}

func worstState(f *pb.FoundFile) string {
	worst := "ok"
	for _, c := range f.Chunks {
		if c.State != "ok" && worst != "lost" {
			worst = c.State
		}
	}
	return worst
}

func printChunks(w io.Writer, name string, f *pb.FoundFile) {
	if f.Inode != 0 {
		name += fmt.Sprintf(": inode %d, %s", f.Inode, humanize.IBytes(f.Size))
	}
	if fmt.Fprintln(w, name); len(f.Chunks) == 0 {
		return
	}
	table := output.Table(w)
	fmt.Fprintln(table, "  chunk\tid\tstate\tstored as\tchunkservers")
	for _, c := range f.Chunks {
		form := output.Counted(uint64(len(c.Copies)), "replica")
		if c.DataShards > 0 {
			form = fmt.Sprintf("%d+%d shards", c.DataShards, len(c.Copies)-int(c.DataShards))
		}
		if c.Tier != "" {
			form += ", " + output.Printable(c.Tier)
		}
		var places []string
		for _, at := range c.Copies {
			place := fmt.Sprintf("%d (%s)", at.Node, output.Printable(at.Address))
			if at.State != "ok" {
				place += " " + strings.ToUpper(at.State)
			}
			places = append(places, place)
		}
		fmt.Fprintf(table, "  %d\t%v\t%s\t%s\t%s\n", c.Index, proto.ChunkID(c.Chunk), c.State, form, strings.Join(places, ", "))
	}
	_ = table.Flush() // the printer's writer keeps the error
}

// fileJSON gives chunk IDs as text, as fsck does.
func fileJSON(f *pb.FoundFile) map[string]any {
	chunks := []any{}
	for _, c := range f.Chunks {
		copies := []any{}
		for _, at := range c.Copies {
			copies = append(copies, map[string]any{"node": at.Node, "address": at.Address, "state": at.State, "chunk": proto.ChunkID(at.Chunk).String()})
		}
		chunks = append(chunks, map[string]any{
			"index": c.Index, "chunk": proto.ChunkID(c.Chunk).String(), "version": c.Version, "state": c.State, "data_shards": c.DataShards, "copies": copies,
			"tier": c.Tier,
		})
	}
	return map[string]any{"path": string(f.Path), "inode": f.Inode, "kept_by": f.KeptBy, "size": f.Size, "state": worstState(f), "chunks": chunks}
}

//go:build linux

package setup

import (
	"context"
	"os"
	"regexp"
	"slices"
	"strings"
)

const (
	updatedbFile = "/etc/updatedb.conf"
	mountType    = "fuse.distrifs"
)

var pruneFS = regexp.MustCompile(`(?m)^[ \t]*PRUNEFS[ \t]*=[ \t]*"([^"\n]*)"`)

// planUpdatedb keeps the nightly updatedb of every client from reading all the cluster's directories,
// or undoes that. It creates no file, which would make a later installation of locate ask a question.
func (p *plan) planUpdatedb(prune bool) {
	text, err := os.ReadFile(updatedbFile)
	if err != nil || withPruning(string(text), prune) == string(text) {
		return
	}
	what := "add " + mountType + " to"
	if !prune {
		what = "remove " + mountType + " from"
	}
	p.add(what+" PRUNEFS in "+updatedbFile, func(context.Context) error {
		return editFile(updatedbFile, func(text string) string { return withPruning(text, prune) })
	})
}

// withPruning edits the existing line, because updatedb refuses a second one.
func withPruning(text string, prune bool) string {
	at := pruneFS.FindStringSubmatchIndex(text)
	if at == nil && prune {
		return `PRUNEFS="` + mountType + "\"\n" + text
	} else if at == nil {
		return text
	}
	types, isOurs := strings.Fields(text[at[2]:at[3]]), func(t string) bool { return strings.EqualFold(t, mountType) }
	if slices.ContainsFunc(types, isOurs) == prune {
		return text
	}
	if types = slices.DeleteFunc(types, isOurs); prune {
		types = append(types, mountType)
	}
	return text[:at[2]] + strings.Join(types, " ") + text[at[3]:]
}

package posix

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/kernels"
)

// gap is how a step shows that the kernel lacks a feature.
type gap struct {
	feature *kernels.Feature
	on      []string // the filesystems affected
	step    *regexp.Regexp
	answer  string
}

var gaps = []gap{
	{kernels.FUSEStatx, []string{"mount"}, regexp.MustCompile(`^born `), "false"},
	{kernels.FUSETmpfile, []string{"mount"}, regexp.MustCompile(`O_TMPFILE`), "EOPNOTSUPP"},
	{kernels.NoAppend, []string{"mount", "tmpfs"}, regexp.MustCompile(`RWF_NOAPPEND`), "EOPNOTSUPP"},
	{kernels.TmpfsDirectIO, []string{"tmpfs"}, regexp.MustCompile(`O_DIRECT\b`), "EINVAL"},
	{kernels.TmpfsUserXattrs, []string{"tmpfs"}, regexp.MustCompile(`xattr \S+ user\.`), "EOPNOTSUPP"},
	{kernels.SecurityXattrCheck, []string{"mount", "tmpfs"}, regexp.MustCompile(`^\d+ setxattr \S+ security\.`), "0"},
}

// firstGap finds the first step whose answer a missing feature would explain, or returns nil.
func (c *testCase) firstGap(answers map[string]string, filesystem string) (*kernels.Feature, int) {
	for i, s := range c.steps {
		got := answers[fmt.Sprintf("%d %d", c.line, i)]
		for _, g := range gaps {
			if slices.Contains(g.on, filesystem) && got == g.answer && got != s.expected(filesystem == "tmpfs") &&
				g.step.MatchString(s.text) {
				return g.feature, i
			}
		}
	}
	return nil, 0
}

// supported cuts a case off before the first step that needs a feature that the kernel lacks.
func (c testCase) supported(t *testing.T, answers map[string]string, filesystem string) *testCase {
	t.Helper()
	if feature, i := c.firstGap(answers, filesystem); feature != nil &&
		feature.Missing(t, fmt.Sprintf("line %d on the %s, from %q", c.line, filesystem, c.steps[i].text)) {
		c.steps = c.steps[:i]
	}
	return &c
}

func TestGapsExplainOnlyTheirOwnAnswers(t *testing.T) {
	for _, c := range []struct {
		step, filesystem, answer string
		want                     *kernels.Feature
	}{
		{"setxattr f user.a v", "tmpfs", "EOPNOTSUPP", kernels.TmpfsUserXattrs},
		{"setxattr f user.a v", "mount", "EOPNOTSUPP", nil},
		{"setxattr f user.a v", "tmpfs", "EIO", nil},
		{"setxattr f user.a v = EOPNOTSUPP", "tmpfs", "EOPNOTSUPP", nil},
		{"setxattr f trusted.a v", "tmpfs", "EOPNOTSUPP", nil},
		{"open f O_DIRECTORY", "tmpfs", "EINVAL", nil},
		{"born f = true", "mount", "false", kernels.FUSEStatx},
	} {
		cases, err := parseTable(c.step)
		expect.NoError(t, err)
		if got, _ := cases[0].firstGap(map[string]string{"1 0": c.answer}, c.filesystem); got != c.want {
			t.Errorf("%q gave %s on the %s: got %v, want %v", c.step, c.answer, c.filesystem, got, c.want)
		}
	}
}

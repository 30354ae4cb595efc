package policy

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// policyFlags are the flags of 'distrifs policy set'.
type policyFlags struct {
	flags                 *pflag.FlagSet
	replicas, minReplicas int
	labels                []string
	coldLabel             string
	spread, erasure       string
	recursive, toDefault  bool
}

// settingFlags make up a policy.
var settingFlags = []string{"replicas", "min-replicas", "label", "cold-label", "spread", "erasure", "after"}

// setFlags are all the flags of 'set'.
var setFlags = append([]string{"recursive", "default"}, settingFlags...)

func newPolicyFlags(flags *pflag.FlagSet) *policyFlags {
	f := &policyFlags{flags: flags}
	flags.BoolVarP(&f.recursive, "recursive", "r", false, "also convert everything below PATH, in the background; also -R")
	flags.IntVar(&f.replicas, "replicas", 0, "`number` of replicas of each chunk, 1 to 8 (default 3, or M+1 with --erasure)")
	flags.IntVar(&f.minReplicas, "min-replicas", 0, "`number` of replicas that a write must reach (default 2, or 1 with one replica)")
	flags.StringArrayVar(&f.labels, "label", nil, "use only the chunkservers with this `label`")
	flags.StringVar(&f.coldLabel, "cold-label", "", "move idle chunks to the chunkservers with this `label`; --label then names those for new data")
	flags.StringVar(&f.spread, "spread", "", "`domain` whose loss the data must survive: host or rack (default: as many hosts as there are)")
	flags.StringVar(&f.erasure, "erasure", "", "store idle chunks as `K+M` shards: 2 to 16 of data and 1 to 4 of parity")
	flags.Duration("after", proto.DefaultEncodeAfter, "how long a chunk must be idle before it is erasure-coded or moved to --cold-label; 0s: as soon as possible")
	flags.BoolVar(&f.toDefault, "default", false, "return PATH to the cluster's default policy; on :/, to that of its first start")
	for _, name := range setFlags {
		flag := flags.Lookup(name)
		if name != "label" { // a list, which policy checks
			flag.Value = &singleValue{Value: flag.Value}
		}
	}
	cli.AcceptCapitalR(flags)
	return f
}

// singleValue is the value of a flag that may be repeated, but not changed.
type singleValue struct {
	pflag.Value
	given bool
}

func (v *singleValue) Set(text string) error {
	before := v.String()
	if err := v.Value.Set(text); err != nil {
		return err
	}
	if v.given && v.String() != before {
		return errors.New("it was already given with another value")
	}
	v.given = true
	return nil
}

// given returns the first of the flags that was set, or "".
func (f *policyFlags) given(names ...string) string {
	for _, name := range names {
		if f.flags.Changed(name) {
			return name
		}
	}
	return ""
}

// policy returns the policy that the flags describe, or nil for the default. It leaves the omitted
// counts to the master.
func (f *policyFlags) policy() (*proto.Policy, error) {
	f.labels = slices.Compact(f.labels)
	switch given := f.given(settingFlags...); {
	case f.toDefault && given != "":
		return nil, cli.Usagef("--default and --%s exclude each other", given)
	case f.toDefault:
		return nil, nil
	case given == "":
		return nil, cli.Usagef("missing policy: give --replicas, --erasure, --label, --spread or --default")
	case f.flags.Changed("after") && f.given("erasure", "cold-label") == "":
		return nil, cli.Usagef("--after needs --erasure or --cold-label")
	case f.flags.Changed("cold-label") && f.coldLabel == "":
		return nil, cli.Usagef("--cold-label must not be empty")
	case f.coldLabel != "" && (len(f.labels) == 0 || f.labels[0] == f.coldLabel):
		return nil, cli.Usagef("--cold-label needs a different --label, for new data")
	case len(f.labels) > 1:
		return nil, cli.Usagef("a policy takes one --label, not %d", len(f.labels))
	case len(f.labels) == 1 && f.labels[0] == "":
		return nil, cli.Usagef("--label must not be empty")
	}
	for _, count := range []struct {
		name  string
		value int
	}{{"replicas", f.replicas}, {"min-replicas", f.minReplicas}} {
		if f.flags.Changed(count.name) && (count.value < 1 || count.value > proto.MaxReplicas) {
			return nil, cli.Usagef("--%s %d: must be between 1 and %d", count.name, count.value, proto.MaxReplicas)
		}
	}
	p := proto.Policy{Replicas: uint8(f.replicas), MinReplicas: uint8(f.minReplicas), Label: strings.Join(f.labels, ""), ColdLabel: f.coldLabel}
	var err error
	if f.flags.Changed("erasure") {
		if p.Data, p.Parity, err = parseErasure(f.erasure); err != nil {
			return nil, err
		}
	}
	if p.Coded() || p.Tiered() {
		if p.After, err = f.flags.GetDuration("after"); err != nil {
			return nil, err
		}
	}
	if f.flags.Changed("spread") {
		p.Spread, err = proto.ParseSpread(strings.TrimSuffix(strings.ToLower(strings.TrimSpace(f.spread)), "s"))
		if err != nil {
			return nil, cli.Usagef("--spread %.40q: expected host or rack", f.spread)
		}
	}
	if err := p.WithDefaults().Validate(); err != nil {
		return nil, cli.Usagef("%s", proto.ToFailure(err).Detail)
	}
	return &p, nil
}

// erasureScheme matches 4+2, and the spellings of other systems: 4,2, 4:2, RS(4,2), rs-4-2, EC4+2.
var erasureScheme = regexp.MustCompile(`^(?i:rs|ec)?[\s(:-]*?(\d{1,9})\s*[+,:-]\s*(\d{1,9})\s*\)?$`)

func parseErasure(text string) (data, parity uint8, err error) {
	match := erasureScheme.FindStringSubmatch(strings.TrimSpace(text))
	if match == nil || strings.HasPrefix(match[0], "-") {
		return 0, 0, cli.Usagef("--erasure %.40q: expected data and parity shards, such as 4+2", text)
	}
	k, _ := strconv.Atoi(match[1]) // nine digits always fit
	m, _ := strconv.Atoi(match[2])
	if k < proto.MinDataShards || k > proto.MaxDataShards || m < 1 || m > proto.MaxParityShards {
		return 0, 0, cli.Usagef("--erasure %d+%d: there must be %d to %d data shards and 1 to %d parity shards",
			k, m, proto.MinDataShards, proto.MaxDataShards, proto.MaxParityShards)
	}
	return uint8(k), uint8(m), nil
}

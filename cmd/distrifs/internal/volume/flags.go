package volume

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/accounts"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto/pb"
)

// quotaFlags are the flags of 'distrifs quota'.
type quotaFlags struct {
	flags                             *pflag.FlagSet
	bytes, inodes, total, user, group string
	everyUser                         bool
	quota, totalQuota                 client.Quota // what parse makes of them
}

func newQuotaFlags(flags *pflag.FlagSet) *quotaFlags {
	f := &quotaFlags{flags: flags}
	flags.StringVar(&f.bytes, "bytes", "", "limit the data to this `size`, such as 500G or 1T")
	flags.StringVar(&f.inodes, "inodes", "", "limit files and directories to this `number`; 1M is 1,000,000")
	flags.StringVar(&f.user, "user", "", "only the files of this `user`: a name on this machine, or a number")
	flags.StringVar(&f.group, "group", "", "only the files of this `group`")
	flags.StringVar(&f.total, "total", "", "limit files, extended attributes, snapshots and trash together to this `size`")
	flags.BoolVar(&f.everyUser, "every-user", false, "the default limits of each user who has none, except root")
	return f
}

func (f *quotaFlags) parse(action string) (err error) {
	given := f.flags.Changed
	switch {
	case action == "set" && !given("bytes") && !given("inodes") && !given("total"):
		return cli.Usagef("missing limit: give --bytes, --inodes or --total")
	case given("user") && given("group"):
		return cli.Usagef("--user and --group exclude each other")
	case f.everyUser && (given("user") || given("group")):
		return cli.Usagef("--every-user excludes --user and --group")
	case given("total") && (f.everyUser || given("user") || given("group")):
		return cli.Usagef("--total limits a whole volume; use --bytes for a user or group")
	case f.everyUser:
		f.quota.Scope = pb.QuotaScope_QUOTA_EVERY_USER
	case given("user"):
		f.quota.Scope = pb.QuotaScope_QUOTA_USER
		f.quota.ID, err = idOf("user", f.user)
	case given("group"):
		f.quota.Scope = pb.QuotaScope_QUOTA_GROUP
		f.quota.ID, err = idOf("group", f.group)
	}
	if err == nil && given("bytes") {
		f.quota.Bytes, err = parseLimit("bytes", f.bytes, parseBytes)
	}
	if err == nil && given("inodes") {
		f.quota.Inodes, err = parseLimit("inodes", f.inodes, parseCount)
	}
	if f.totalQuota.Scope = pb.QuotaScope_QUOTA_TOTAL; err == nil && given("total") {
		f.totalQuota.Bytes, err = parseLimit("total", f.total, parseBytes)
	}
	return err
}

func parseLimit(flag, text string, parse func(string) (uint64, error)) (*uint64, error) {
	text = strings.TrimSpace(text)
	if strings.EqualFold(text, "none") || strings.EqualFold(text, "unlimited") {
		return new(uint64), nil
	}
	limit, err := parse(text)
	if err == nil && limit == 0 && strings.ContainsAny(text, "123456789") { // 0 would remove the limit
		err = fmt.Errorf("%.40q is less than 1", text)
	}
	if err != nil {
		return nil, cli.Usagef("--%s: %v", flag, err)
	}
	return &limit, nil
}

func parseBytes(text string) (uint64, error) {
	size, err := cli.ParseSize(text)
	return uint64(size), err
}

var countPattern = regexp.MustCompile(`^(\d+|\d{1,3}(?:,\d{3})+)(?:\.(\d+))?\s*([kmgt]?)$`)

// parseCount reads a whole number with an optional decimal unit, such as 1.5M.
func parseCount(text string) (uint64, error) {
	match := countPattern.FindStringSubmatch(strings.ToLower(text))
	if match != nil {
		zeros := 0
		if match[3] != "" {
			zeros = 3 * (1 + strings.Index("kmgt", match[3]))
		}
		if fraction := strings.TrimRight(match[2], "0"); len(fraction) <= zeros {
			digits := strings.ReplaceAll(match[1], ",", "") + fraction + strings.Repeat("0", zeros-len(fraction))
			if n, err := strconv.ParseUint(digits, 10, 63); err == nil {
				return n, nil
			}
			return 0, fmt.Errorf("%.40q is too large", text)
		}
	}
	return 0, fmt.Errorf("%.40q is not a count: expected a value such as 5000, 20k or 1.5M", text)
}

// idOf resolves the number or name of a user or group.
func idOf(scope, text string) (uint32, error) {
	database := accounts.Users
	if scope == "group" {
		database = accounts.Groups
	}
	id, err := database.ID(text)
	if errors.Is(err, accounts.ErrUnknown) {
		return 0, cli.Usagef("--%s %.40q: no such %s on this machine; give a name or a number below 4294967295", scope, text, scope)
	}
	return id, err
}

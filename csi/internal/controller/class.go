package controller

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/proto"
)

// sidecarPrefix begins the parameters that the sidecars add.
const sidecarPrefix = "csi.storage.k8s.io/"

// class is the parameters of a StorageClass.
type class struct {
	directory string       // empty: the token's export
	policy    proto.Policy // zero: that of the directory
	inodes    uint64       // 0: no limit
	mode      uint32       // of a new, empty volume
}

// String is stored in records, so its form must not change.
func (c class) String() string {
	p := c.policy
	text := fmt.Sprintf("replicas=%d minReplicas=%d spread=%d erasure=%d+%d after=%d label=%s inodes=%d mode=%o",
		p.Replicas, p.MinReplicas, p.Spread, p.Data, p.Parity, p.After, p.Label, c.inodes, c.mode)
	if p.Tiered() {
		text += " coldLabel=" + p.ColdLabel
	}
	return text
}

func parseClass(parameters map[string]string) (class, error) {
	c := class{mode: 0o777}
	if parameters["erasure"] != "" || parameters["coldLabel"] != "" {
		c.policy.After = proto.DefaultEncodeAfter
	}
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		if err := c.set(key, parameters[key]); err != nil {
			return c, status.Errorf(codes.InvalidArgument, "the StorageClass parameter %q: %q: %v", key, parameters[key], err)
		}
	}
	if c.policy != (proto.Policy{}) {
		if err := c.policy.WithDefaults().Validate(); err != nil {
			return c, status.Errorf(codes.InvalidArgument, "the StorageClass's policy: %s", proto.ToFailure(err).Detail)
		}
	}
	return c, nil
}

func (c *class) set(key, value string) (err error) {
	switch key {
	case "directory":
		if c.directory = path.Clean(strings.TrimPrefix(value, ":")); !path.IsAbs(c.directory) {
			return errors.New("expected an absolute path in the cluster")
		}
	case "replicas":
		c.policy.Replicas, err = parseCount(value, proto.MaxReplicas)
	case "minReplicas":
		c.policy.MinReplicas, err = parseCount(value, proto.MaxReplicas)
	case "label":
		c.policy.Label = value
	case "coldLabel":
		c.policy.ColdLabel = value
	case "spread":
		if c.policy.Spread, err = proto.ParseSpread(value); err != nil {
			return errors.New("expected host or rack")
		}
	case "erasure":
		data, parity, _ := strings.Cut(value, "+")
		if c.policy.Data, err = parseCount(data, proto.MaxDataShards); err == nil {
			c.policy.Parity, err = parseCount(parity, proto.MaxParityShards)
		}
		if err != nil {
			return fmt.Errorf("expected up to %d data and %d parity shards, such as 4+2", proto.MaxDataShards, proto.MaxParityShards)
		}
	case "after":
		if c.policy.After, err = time.ParseDuration(value); err != nil {
			return errors.New("expected a time such as 90m or 168h")
		}
	case "inodes":
		if c.inodes, err = strconv.ParseUint(value, 10, 63); err != nil || c.inodes < minInodes {
			return fmt.Errorf("expected a whole number, at least %d", minInodes)
		}
	case "mode":
		mode, err := strconv.ParseUint(value, 8, 12)
		if c.mode = uint32(mode); err != nil {
			return errors.New("expected an octal mode such as 0770")
		}
	default:
		if !strings.HasPrefix(key, sidecarPrefix) { // never accept and ignore (L14)
			return errors.New("unknown; there are directory, replicas, minReplicas, label, coldLabel, spread, erasure, after, inodes and mode")
		}
	}
	return err
}

// minInodes leaves room for the driver's own directories.
const minInodes = 3

func parseCount(text string, most uint8) (uint8, error) {
	n, err := strconv.ParseUint(text, 10, 8)
	if err != nil || n < 1 || n > uint64(most) {
		return 0, fmt.Errorf("expected a number from 1 to %d", most)
	}
	return uint8(n), nil
}

// wantedBytes returns the quota for a range, or 0 for none.
func wantedBytes(r *csi.CapacityRange) (int64, error) {
	switch required, limit := r.GetRequiredBytes(), r.GetLimitBytes(); {
	case required < 0 || limit < 0:
		return 0, status.Error(codes.InvalidArgument, "the capacity is negative")
	case limit > 0 && required > limit:
		return 0, status.Errorf(codes.OutOfRange, "the required %d bytes exceed the limit of %d", required, limit)
	case required == 0:
		return limit, nil
	default:
		return required, nil
	}
}

// fits reports whether a quota, or 0 for none, satisfies a range.
func fits(capacity int64, r *csi.CapacityRange) bool {
	if capacity == 0 {
		return r.GetLimitBytes() == 0
	}
	return capacity >= r.GetRequiredBytes() && (r.GetLimitBytes() == 0 || capacity <= r.GetLimitBytes())
}

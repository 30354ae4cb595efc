package control

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// Fit is how well the name of an identity fits a host.
type Fit int

// The fits, from worst to best.
const (
	Unrelated Fit = iota
	Numbered      // ROLE-HOST-2, as after a second join
	Exact
)

// FitOf tells whether 'distrifs join' may have named an identity after one of the host names. all
// includes the revoked identities.
func FitOf(id *pb.IdentityInfo, hostnames []string, all []*pb.IdentityInfo) Fit {
	fit := Unrelated
	for _, hostname := range hostnames {
		base := auth.DefaultName(auth.Role(id.Role), hostname)
		if strings.EqualFold(id.Name, base) {
			return Exact
		}
		suffix, ok := strings.CutPrefix(strings.ToLower(id.Name), strings.ToLower(base)+"-")
		n, err := strconv.Atoi(suffix)
		if !ok || err != nil || n < 2 || suffix != strconv.Itoa(n) {
			continue
		}
		if n > 2 {
			base = fmt.Sprintf("%s-%d", base, n-1)
		}
		// The master numbers a name only when the one before it is taken.
		if slices.ContainsFunc(all, func(o *pb.IdentityInfo) bool { return strings.EqualFold(o.Name, base) && o.Joined <= id.Joined }) {
			fit = Numbered
		}
	}
	return fit
}

package diagnosis

import (
	"fmt"
	"strings"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// QuotaSubject names what a quota limits within its volume.
func QuotaSubject(a *pb.Account) string {
	switch a.GetScope() {
	case pb.QuotaScope_QUOTA_USER:
		return fmt.Sprint("user ", a.Id)
	case pb.QuotaScope_QUOTA_GROUP:
		return fmt.Sprint("group ", a.Id)
	case pb.QuotaScope_QUOTA_TOTAL:
		return "total"
	case pb.QuotaScope_QUOTA_EVERY_USER:
		return "every user"
	}
	return "all files"
}

// QuotaFill returns the used share of a quota, rounded down, and whether that is a problem.
func QuotaFill(a *pb.Account) (percent string, severity Severity) {
	fill := proto.QuotaFill(a)
	if fill >= proto.QuotaNearLimit {
		severity = Warning
	}
	return fmt.Sprintf("%d%%", uint64(min(fill, 1e6)*100)), severity
}

// QuotaSeverity says what a quota means for the cluster. A full user or group is their own concern.
func QuotaSeverity(a *pb.Account) Severity {
	if scope := a.GetScope(); scope == pb.QuotaScope_QUOTA_USER || scope == pb.QuotaScope_QUOTA_GROUP || proto.QuotaFill(a) < proto.QuotaNearLimit {
		return OK
	}
	return Warning
}

func (j *judge) quotas() {
	near := filter(j.Quotas.GetFullest(), func(use *pb.QuotaUse) bool { return proto.QuotaFill(use.Account) >= proto.QuotaNearLimit })
	volumes := filter(near, func(use *pb.QuotaUse) bool { return QuotaSeverity(use.Account) == Warning })
	owners := filter(near, func(use *pb.QuotaUse) bool { return QuotaSeverity(use.Account) == OK })
	unlisted := int(j.Quotas.GetNearLimit()) - len(near) // volumes are listed first
	if len(owners) == 0 {
		j.nearLimit(Warning, "quota_near_limit", volumes, unlisted)
		return
	}
	j.nearLimit(Warning, "quota_near_limit", volumes, 0)
	j.nearLimit(OK, "user_quota_near_limit", owners, unlisted)
}

func (j *judge) nearLimit(severity Severity, code string, quotas []*pb.QuotaUse, unlisted int) {
	const most = 5
	count := len(quotas) + max(unlisted, 0)
	if count == 0 {
		return
	}
	var names []string
	what := "files"
	for _, use := range quotas[:min(len(quotas), most)] {
		percent, _ := QuotaFill(use.Account)
		names = append(names, fmt.Sprintf("%.300q (%s) at %s", use.Path, QuotaSubject(use.Account), percent))
		if use.Account.GetScope() == pb.QuotaScope_QUOTA_TOTAL {
			what = "files or snapshots"
		}
	}
	if count > len(names) {
		names = append(names, fmt.Sprintf("and %d more", count-len(names)))
	}
	j.add(severity, code, counted(uint64(count), "quota is", "quotas are")+" near or at the limit: "+strings.Join(names, ", ")+".",
		"Delete "+what+" there, or raise the limit with 'distrifs quota set'. 'distrifs quota list' shows all quotas.")
}

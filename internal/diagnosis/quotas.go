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

func (j *judge) quotas() {
	const most = 5
	count, fullest := int(j.Quotas.GetNearLimit()), j.Quotas.GetFullest()
	if count == 0 {
		return
	}
	var names []string
	for _, use := range fullest[:min(count, len(fullest), most)] {
		percent, _ := QuotaFill(use.Account)
		names = append(names, fmt.Sprintf("%.300q (%s) at %s", use.Path, QuotaSubject(use.Account), percent))
	}
	if count > len(names) {
		names = append(names, fmt.Sprintf("and %d more", count-len(names)))
	}
	j.add(Warning, "quota_near_limit", counted(uint64(count), "quota is", "quotas are")+" near or at the limit: "+strings.Join(names, ", ")+".",
		"Delete files there, or raise the limit with 'distrifs quota set'. 'distrifs quota list' shows all quotas.")
}

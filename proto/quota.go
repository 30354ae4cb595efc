package proto

import "github.com/distrifs/distrifs/proto/pb"

// QuotaNearLimit is the QuotaFill from which health reports a quota.
const QuotaNearLimit = 0.9

// QuotaFill returns the used share of an account's tighter limit, or 0 if it has none. The trash
// does not count, because it gives way.
func QuotaFill(a *pb.Account) (fill float64) {
	if a.GetMaxBytes() != 0 {
		fill = float64(a.Bytes-min(a.Bytes, a.TrashBytes)) / float64(a.MaxBytes)
	}
	if a.GetMaxInodes() != 0 {
		fill = max(fill, float64(a.Inodes)/float64(a.MaxInodes))
	}
	return fill
}

package leader

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// MaxAddresses is the most addresses in a list.
const MaxAddresses = 16

// ParseAddresses splits a comma-separated list, dropping spaces, empty entries and duplicates. It
// does not check the form of an address, because a custom dialer may take any name.
func ParseAddresses(list string) ([]string, error) {
	var addresses []string
	for address := range strings.SplitSeq(list, ",") {
		if address = strings.TrimSpace(address); address == "" || slices.Contains(addresses, address) {
			continue
		}
		if len(addresses) == MaxAddresses {
			return nil, proto.E(proto.Invalid, "", "", fmt.Sprintf("more than %d master addresses", MaxAddresses))
		}
		addresses = append(addresses, address)
	}
	if len(addresses) == 0 {
		return nil, proto.E(proto.Invalid, "", "", "no master address")
	}
	return addresses, nil
}

package driver

import (
	"testing"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
)

func TestSanity(t *testing.T) {
	s := newSite(t)
	h, _, _ := s.newNode("a")
	config := sanity.NewTestConfig()
	config.Address, config.ControllerAddress = "unix://"+h.path("csi.sock"), "unix://"+s.home.path("controller.sock")
	config.TargetPath, config.StagingPath = h.path("target"), h.path("staging")
	config.IdempotentCount = 3
	sanity.Test(t, config)
	if left := s.names(export); left != "" {
		t.Errorf("the export still has %s", left)
	}
	s.Tool("fsck").Must()
}

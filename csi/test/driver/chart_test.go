package driver

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestChart(t *testing.T) {
	t.Parallel()
	cluster.NeedsProgram(t, "helm")
	helm := func(command, values string) (string, error) {
		out, err := exec.Command("helm", append(strings.Fields(command), "../../chart", "--set", values)...).CombinedOutput()
		return string(out), err
	}
	for values, want := range map[string]string{
		"masters={a,b:1},token=x":                                      `"--masters=a,b:1"`,
		"masters=a,open=true,controller.priorityClassName=mine":        `values: ["system-node-critical"]`,
		"masters=a,open=true,node.cacheDir=/ssd":                       `path: "/ssd/csi.distrifs.io"`,
		"masters=a,tokenSecret=mine,snapshots=true":                    "kind: VolumeSnapshotClass",
		"masters=a,open=true,storageClass.parameters.inodes=1000000":   `"inodes": "1000000"`,
		"masters=a,open=true,snapshots=true,storageClass.create=false": "kind: VolumeSnapshotClass",
		"masters=a,open=true,sidecars.resources.limits.memory=9Mi":     `{"limits":{"memory":"9Mi"}}`,
	} {
		if out, err := helm("lint --strict", values); err != nil {
			t.Errorf("helm lint with %s: %v\n%s", values, err, out)
		}
		if out, err := helm("template", values); err != nil || !strings.Contains(out, want) {
			t.Errorf("helm template with %s: %v; want %s in\n%s", values, err, want, out)
		}
	}
	for values, want := range map[string]string{
		"token=x":                     "set masters",
		"masters=a":                   "exactly one of",
		"masters=a,token=x,open=true": "exactly one of",
		"masters=a,tokens=x":          "tokens",
		"masters=a,token=x,storageClass.parameters.mode=770":  "mode",
		"masters=a,token=x,storageClass.parameters.replica=2": "replica",
		"masters=a,token=x,node.mountMemoryMB=512":            "mountMemoryMB",
		"masters=a,token=x,image.tag=20261229":                "tag",
		"masters=a,token=x,imagePullSecrets={mine}":           "imagePullSecrets",
	} {
		if out, err := helm("template", values); err == nil || !strings.Contains(out, want) {
			t.Errorf("helm template with %s: %v; want %q in\n%s", values, err, want, out)
		}
	}
}

func TestBadFlags(t *testing.T) {
	t.Parallel()
	common := " --state-dir " + t.TempDir() + " --socket " + t.TempDir() + "/csi.sock"
	for args, want := range map[string]string{
		"":                    "usage:",
		"keeper":              "--state-dir is required",
		"controller" + common: "--masters is required",
		"controller --masters 127.0.0.1:x" + common:                        "is not HOST",
		"controller --masters 127.0.0.1:1 --token-file /dev/null" + common: "not a join token",
		"node --masters 127.0.0.1:1 --mount-memory 1" + common:             "at least 64",
		"ready --ready-file " + t.TempDir() + "/absent":                    "has not taken over",
	} {
		if out, err := exec.Command(program(t), strings.Fields(args)...).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("distrifs-csi %s: %v; want %q in %s", args, err, want, out)
		}
	}
}

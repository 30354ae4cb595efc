//go:build machines

package machines

import (
	"flag"
	"log"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

var (
	buildDir = flag.String("dir", "", "the `directory` that test/machines/run has filled")
	release  = flag.String("release", "", "the `version` to upgrade from")
)

const isolate = `mount --make-rprivate /
	mount -t proc proc /proc
	mount -t tmpfs tmpfs /run
	ip link add lab up address 52:54:00:00:00:fe type bridge
	ip address add 10.9.0.254/24 dev lab
	for n in 1 2; do
		ip netns add server$n
		ip link add server$n master lab type veth peer eth0 netns server$n
		ip -n server$n address add 10.9.0.$n/24 dev eth0
		ip -n server$n link set eth0 up
		ip -n server$n link set lo up
	done
	ip tuntap add server3 mode tap
	ip link set server3 master lab up`

// TestMain runs the tests in new namespaces, so that no host or mount can outlive them. The shell
// stays as process 1, to reap orphans.
func TestMain(m *testing.M) {
	const isolated = "DISTRIFS_TEST_ISOLATED"
	if os.Getenv(isolated) != "" {
		os.Exit(m.Run())
	}
	if flag.Parse(); *buildDir == "" {
		log.Fatal("run these tests with 'make test-machines'")
	}
	cmd := exec.Command("sh", append([]string{"-ec", isolate + `; "$0" "$@"; exit`}, os.Args...)...)
	cmd.Env = append(os.Environ(), isolated+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		log.Fatal(err)
	}
}

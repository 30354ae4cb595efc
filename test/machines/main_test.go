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

// isolate makes a network namespace for each container, and a tap device for the guest.
const isolate = `mount --make-rprivate /
	mount -t proc proc /proc
	mount -t tmpfs tmpfs /run
	ip link add lab up address 52:54:00:00:00:fe type bridge
	ip address add 10.9.0.254/24 dev lab
	echo '127.0.0.1 localhost' >/run/hosts
	n=0
	for name in server1 server2 server3 server4 server5 client; do
		n=$((n + 1))
		echo "10.9.0.$n $name" >>/run/hosts
		ip netns add $name
		ip link add $name master lab type veth peer eth0 netns $name
		ip -n $name address add 10.9.0.$n/24 dev eth0
		ip -n $name link set eth0 up
		ip -n $name link set lo up
	done
	ip tuntap add guest mode tap
	ip link set guest master lab up`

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

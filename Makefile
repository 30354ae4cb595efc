# DistriFS. `make up` gives a mounted cluster, `make test` runs the tests, `make help` lists the rest.
# MOUNT, DIR and PORT say where: make up MOUNT=~/mnt/distrifs DIR=~/cluster PORT=9500
# MASTERS=3 starts a group of masters, and SECURE=0 an open cluster.

GO         ?= go
MOUNT      ?= $(shell [ -w /mnt ] || [ -w /mnt/distrifs ] || [ ! -d "$$HOME" ] || echo "$$HOME")/mnt/distrifs
DIR        ?=
PORT       ?=
MASTERS    ?=
SECURE     ?=
PREFIX     ?= /usr/local
SBIN       ?= /sbin
BENCHFLAGS ?= -benchtime 1s

PROGRAMS = distrifs distrifs-master distrifs-chunkd distrifs-mount
HELPERS  = mount.distrifs mount.fuse.distrifs umount.distrifs umount.fuse.distrifs

# Only the race detector needs cgo. Without it, all targets share one build cache.
export CGO_ENABLED = 0

# su and sudo replace PATH, so look where Go is usually installed. Tests need it on PATH too.
OWNER := $(shell ls -nd . | awk '{ print $$3 }')
ifeq ($(shell command -v $(GO)),)
OWNER_HOME := $(shell getent passwd $(OWNER) 2>/dev/null | cut -d: -f6)
GO_FOUND := $(firstword $(wildcard /usr/local/go/bin/go /snap/bin/go /usr/lib/go-1.2[7-9]/bin/go \
	$(addprefix $(OWNER_HOME)/,.local/go/bin/go go/bin/go sdk/go1.2[7-9]*/bin/go)))
ifneq ($(GO_FOUND),)
export PATH := $(PATH):$(dir $(GO_FOUND))
endif
endif

# With the same flags everywhere, the programs, the tests and other clones compile each package once.
# Stack traces and profiles need no DWARF; for a debugger, use plain go build.
export GOFLAGS := -trimpath -ldflags=-w -gcflags=all=-dwarf=false $(shell PATH="$(PATH)" $(GO) env GOFLAGS 2>/dev/null)

# Root may work in a user's clone. It runs this file, so it trusts that user already; git, which Go
# asks for the commit, knows that only from SUDO_UID.
ifeq ($(shell id -u),0)
ifneq ($(OWNER),0)
export SUDO_UID := $(OWNER)
GIVE_BIN_TO_OWNER = mkdir -p bin && chown -h $(OWNER) bin
endif
endif

.PHONY: build goflags help up down test test-full test-release test-short test-background soak test-upgrade test-kernels test-emulated test-automount test-gateways test-kubernetes test-machines test-power fuzz chaos chaos-databases bench bench-failover bench-scale bench-secure bench-erasure bench-snapshots bench-mirror bench-cache bench-restart bench-mount-restart bench-watching bench-peers bench-disks lint lint-source proto install install-helpers uninstall dist clean

build: ## Build the programs into bin/
	@command -v $(GO) >/dev/null || { echo 'cannot find $(GO); install Go, or pass on your PATH: sudo env "PATH=$$PATH" make' >&2; exit 1; }
	@$(GIVE_BIN_TO_OWNER)
	@[ -e bin/distrifs ] || echo 'The first build takes a few minutes; later ones take seconds.'
	GOGC=400 $(GO) build -o bin/ ./cmd/...

# For scripts that call go themselves.
goflags:
	@echo "$$GOFLAGS"

# Prints each target with the text after its two number signs.
help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-20s %s\n", $$1, $$2 }' Makefile

up: build ## Start and mount a local cluster
	test/deps up
	@grep -q ' $(MOUNT) ' /proc/mounts || mkdir -p $(MOUNT) || { echo "make up MOUNT=~/mnt/distrifs mounts it where you may write" >&2; exit 1; }
	bin/distrifs up --detach --mount $(MOUNT) $(if $(DIR),--dir $(DIR)) $(if $(PORT),--port $(PORT)) $(if $(MASTERS),--masters $(MASTERS)) $(if $(SECURE),--secure=$(SECURE))

down: build ## Stop the local cluster
	bin/distrifs down $(if $(DIR),--dir $(DIR))

# Lists what it cannot run without root or FUSE.
test: ## Unit tests and the simulation at small sizes, and a mounted cluster
	test/deps test
	GO=$(GO) test/run quick

test-full: ## All other tests, the race detector and brief fuzzing
	test/deps full
	GO=$(GO) test/run full

# Needs root and git history, and takes hours.
test-release: ## Everything at full size, before a release
	$(MAKE) test
	$(MAKE) test-full
	GO=$(GO) test/run chaos -chaos.faults 0
	$(MAKE) test-emulated
	$(MAKE) test-background
	$(MAKE) test-upgrade
	$(MAKE) test-power CUTS=200
	$(MAKE) soak

# The unit tests, a few seeds of the simulation and the repository's rules. Needs neither root nor FUSE.
test-short: ## The unit tests and the simulation, without a mounted cluster
	$(GO) test -short -vet=off $$($(GO) list ./... | grep -v /test/) ./test/sim ./test/cost ./test/lint

# The system tests of SUITES amid snapshots, mirror rounds and other activity, with PAUSE between commands.
test-background: ## System tests amid snapshots, mirrors and other activity
	test/deps full
	DISTRIFS_TEST_BACKGROUND=$(or $(PAUSE),200ms) DISTRIFS_TEST_RACE=0 $(GO) test -count=1 -p 1 -parallel 1 -timeout 0 \
		$(addprefix ./test/,$(or $(SUITES),posix programs coherence linearizable))

# The randomized tests with new seeds, for 10 minutes each or as T=1h says, then the fuzz targets.
soak: ## The randomized tests with new seeds
	test/deps full
	GO=$(GO) test/soak $(or $(T),10m)

# Runs the kernel-dependent tests on Debian 12's Linux 6.1 in QEMU. KERNEL=FILE.deb boots another
# kernel; TESTS="test/locks fusefs:TestKernel" selects other tests.
test-kernels: ## The FUSE tests on another kernel, in QEMU
	test/deps test
	test/deps kernels
	GO=$(GO) test/kernels/run $(TESTS)

# The POSIX and coherence suites, or SUITES, with the INIT flags and faults of RHEL 9 (5.14), Ubuntu 22.04
# (5.15) and Linux 6.19. KERNELS=5.15 selects one.
test-emulated: ## System tests with the features and faults of other kernels
	test/deps test
	set -e; for kernel in $(or $(KERNELS),5.14 5.15 6.19); do \
		echo "emulating Linux $$kernel"; \
		DISTRIFS_TEST_KERNEL=$$kernel DISTRIFS_TEST_RACE=0 $(GO) test -count=1 -timeout 0 $(addprefix ./test/,$(or $(SUITES),posix coherence)); \
	done

# autofs and x-systemd.automount under systemd, on the same kernel.
test-automount: ## autofs and systemd automounts, in QEMU
	test/deps kernels
	test/deps automount
	GO=$(GO) TAGS=slow MODULES=autofs4 test/kernels/run test/packages:TestAutomounters

# The recipes of docs/GATEWAYS.md. Builds versitygw, which takes minutes, and runs NFS in QEMU.
test-gateways: ## The S3, SMB and NFS gateways
	test/deps kernels
	test/deps gateways
	GOBIN=$(CURDIR)/bin/tools $(GO) install github.com/versity/versitygw/cmd/versitygw@v1.8.0
	PATH=$(CURDIR)/bin/tools:$$PATH $(GO) test -count=1 -tags slow -run '^TestGateway(S3|SMB)$$' ./test/packages
	GO=$(GO) TAGS=slow MODULES="nfsd nfsv3 nfsv4" test/kernels/run test/packages:TestGatewayNFS

# Installs the Helm chart on a real Kubernetes node in private namespaces, and upgrades and kills the
# driver under running pods. Needs root, Debian, micromamba and git history.
test-kubernetes: ## The Helm chart on a real Kubernetes node
	test/deps kubernetes
	GO=$(GO) csi/test/kubernetes/run

# The guide, reboots, a power cut and an upgrade, on a Debian guest and two containers. ONLY=PowerCut
# repeats one scenario on the disks of the last run. Needs root, Debian on amd64 and git history.
test-machines: ## The packages through boots, power cuts and host tasks, partly in QEMU
	test/deps machines
	GO=$(GO) test/machines/run -run 'TestMachines/($(ONLY))'

# Upgrades a running cluster of the latest release under load, rolls it back, and grows it to three
# masters. RELEASE=COMMIT selects a later commit instead. Needs git history.
test-upgrade: ## Rolling upgrades from the latest release
	test/deps test
	GO=$(GO) UPGRADEFLAGS="$(UPGRADEFLAGS)" test/upgrade/run $(RELEASE)

# Cuts the power of whole sites whose disks have volatile write caches, during resyncs, repairs, conversions,
# disk moves, reflinks and checkpoints: CUTS=3 in all, at SITES=6 side by side, from SEED=1. CUTS=60 covers
# each of those on ext4, XFS and btrfs. Needs root.
test-power: ## Power cuts of whole sites
	test/deps full
	$(GO) test -count=1 -timeout 0 ./test/power -v -power.cuts $(or $(CUTS),3) -power.sites $(or $(SITES),6) -power.seed $(or $(SEED),1)

# Every fuzz target, for 30 s or as T=5m says; what failed is in its package's testdata/fuzz then.
fuzz: ## Every fuzz target
	GO=$(GO) test/fuzz $(or $(T),30s) $(PACKAGES)

# Faults of all kinds happen to a cluster with programs working on it, for 10 m or as T=1h says,
# and a timeline is printed. SEED=1 repeats the plan of faults of a run. MASTERS=1 runs a single master.
chaos: ## Random faults under real programs, with a timeline
	test/deps test
	$(GO) test -count=1 -timeout 0 -run '^TestChaos$$' ./test/chaos -v -chaos.time $(or $(T),10m) -chaos.seed $(or $(SEED),0) \
		-chaos.masters $(or $(MASTERS),3) $(CHAOSFLAGS)

# SQLite and PostgreSQL through 20 failovers, or as FAILOVERS=100 says. Needs root.
chaos-databases: ## SQLite and PostgreSQL through failovers
	test/deps full
	$(GO) test -count=1 -timeout 0 -tags failover -run '^TestDatabasesThroughFailovers$$' ./test/programs -v -failovers $(or $(FAILOVERS),20)

# The parts print lines for benchstat; the whole cluster prints one table.
bench: ## Benchmarks of the parts and of a whole cluster
	test/deps test
	$(GO) test -run '^$$' -bench . -benchmem $(BENCHFLAGS) $$($(GO) list ./... | grep -v /test/)
	$(GO) test -run '^$$' -bench . -skip 'DiskCache|Failover|Secure|Erasure|Mirror|MountRestart|Snapshot|Watching' -benchtime 1x -timeout 30m ./test/bench

# The longest call that a writer sees during each kind of failover: FILES=1000000 ROUNDS=20.
bench-failover: ## The pause in a failover
	test/deps test
	$(GO) test -run '^$$' -bench Failover -benchtime 1x -timeout 0 ./test/bench -failover.files $(or $(FILES),1000000) -failover.rounds $(or $(ROUNDS),20)

# Three masters with TLS, at a tenth of these sizes and then at all of them: FILES=3000000 on
# CHUNKSERVERS=100 simulated ones, CLIENTS=1000 and MOUNTS=100. ONLY=Files, Clients or Mounts selects one
# table. Each million files needs 0.6 GB of memory, and 0.6 GB in TMPDIR.
# SCALEFLAGS=-scale.pprof serves the masters' profiles.
bench-scale: ## Millions of files, many clients and many mounts
	@case '$(ONLY)' in '' | Files | Clients | Mounts) ;; *) echo 'ONLY must be Files, Clients or Mounts' >&2; exit 1 ;; esac
	@$(foreach size,FILES CHUNKSERVERS CLIENTS MOUNTS,case '$($(size))' in (*[!0-9]*) echo '$(size) must be a whole number' >&2; exit 1 ;; esac;)
	test/deps test
	$(GO) test -run '^$$' -bench '$(or $(ONLY),.)' -benchtime 1x -timeout 0 ./test/scale $(SCALEFLAGS) \
		$(if $(FILES),-scale.files $(FILES)) $(if $(CHUNKSERVERS),-scale.chunkservers $(CHUNKSERVERS)) \
		$(if $(CLIENTS),-scale.clients $(CLIENTS)) $(if $(MOUNTS),-scale.mounts $(MOUNTS))

# How soon a chunkserver with CHUNKS=1000000 serves, with cold caches. Needs root and 5 KB a chunk.
bench-restart: build ## A chunkserver's start
	$(GO) test -run '^$$' -bench Restart -benchtime 1x -timeout 0 ./chunk -restart.chunks $(or $(CHUNKS),100000)

# How long programs wait while a mount with FILES=100000 cached files restarts, or its worker is killed.
bench-mount-restart: ## The pause in a mount's restart
	test/deps test
	$(GO) test -run '^$$' -bench MountRestart -benchtime 1x -timeout 30m ./test/bench -restart.files $(or $(FILES),100000)

# What 'distrifs top' costs programs. With BASE=/path/to/an/older/distrifs-mount, also what the
# mount's records cost while nobody is watching. ROUNDS=30.
bench-watching: ## The cost of distrifs top
	test/deps test
	$(GO) test -run '^$$' -bench Watching -benchtime 1x -timeout 30m ./test/bench -watching.base '$(abspath $(BASE))' -watching.rounds $(or $(ROUNDS),30)

# A secure cluster beside an open one, across network namespaces; needs root. ROUNDS=3.
bench-secure: ## The cost of TLS
	test/deps test
	$(GO) test -run '^$$' -bench Secure -benchtime 1x -timeout 30m ./test/bench -secure.rounds $(or $(ROUNDS),3)

# 4+2 beside three replicas, across network namespaces; needs root. ROUNDS=3, and a file of MIB=768.
bench-erasure: ## Erasure coding beside replication
	test/deps test
	$(GO) test -run '^$$' -bench Erasure -benchtime 1x -timeout 30m ./test/bench -erasure.rounds $(or $(ROUNDS),3) -erasure.mib $(or $(MIB),768)

# Taking and deleting snapshots of up to FILES=1000000 files, and the first write after one; needs root.
bench-snapshots: ## Taking and deleting snapshots
	test/deps full
	$(GO) test -run '^$$' -bench Snapshot -benchtime 1x -timeout 30m ./test/bench -snapshot.files $(or $(FILES),1000000)

# distrifs mirror beside rsync -aHAX, over a 1 Gbit/s link between network namespaces; needs root.
# MIRROR="-mirror.files 10000 -mirror.mib 128" makes it short.
bench-mirror: ## distrifs mirror beside rsync
	test/deps full
	$(GO) test -v -run '^$$' -bench Mirror -benchtime 1x -timeout 60m ./test/bench $(MIRROR)

# Two passes through a disk cache in DISK=/var/tmp, over a 1 Gbit/s link; needs root. Large files of
# MIB=1024 together, FILES=10000 small ones, and ROUNDS=3.
bench-cache: ## The disk cache
	test/deps test
	$(GO) test -run '^$$' -bench DiskCache -benchtime 1x -timeout 30m ./test/bench -cache.disk $(or $(DISK),/var/tmp) \
		-cache.mib $(or $(MIB),1024) -cache.files $(or $(FILES),10000) -cache.rounds $(or $(ROUNDS),3)

# DistriFS beside MooseFS, GlusterFS and CephFS, across network namespaces; needs root. Rewrites the
# figures in README.md and docs/, unless options such as PEERS="-only seq" narrow it.
bench-peers: build ## DistriFS beside MooseFS, GlusterFS and CephFS
	test/deps peers
	$(GO) build -o bin/bench-peers ./test/peers
	bin/bench-peers $(PEERS)

# Reads and flushes of loop devices, beside MooseFS and local files; needs root and 5 GB of memory.
# DISKS="-only random,scaling -systems distrifs" narrows it, and DISKS=-help lists the options.
bench-disks: build ## What operations cost the disks
	test/deps disks
	$(GO) build -o bin/bench-peers ./test/peers
	bin/bench-peers disks $(DISKS)

lint: lint-source ## All linters and the repository's rules
	$(GO) test -count=1 ./test/lint

lint-source:
	@files=$$(gofmt -l $$(git ls-files '*.go')); if [ -n "$$files" ]; then echo "gofmt -w needed: $$files" >&2; exit 1; fi
	$(GO) vet ./...
	$(GO) vet -tags release,failover,slow,machines ./test/upgrade ./test/programs ./test/packages ./test/machines
	$(GO) tool staticcheck -tags machines ./...
	$(GO) vet -C csi -tags kubernetes ./...
	check=$$($(GO) tool -n staticcheck) && cd csi && $$check -tags kubernetes ./...
	test/lint/js/run

proto: ## Regenerate proto/pb
	test/deps proto
	$(GO) build -o bin/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	cd proto && $(GO) generate

install: build ## Install the programs and mount helpers
	install -d $(DESTDIR)$(PREFIX)/bin
	install $(PROGRAMS:%=bin/%) $(DESTDIR)$(PREFIX)/bin
	$(MAKE) install-helpers

# mount(8) and umount(8) look for helpers in /sbin alone. SBIN= leaves them out.
install-helpers:
ifneq ($(SBIN),)
	install -d $(DESTDIR)$(SBIN)
	for name in $(HELPERS); do \
		ln -sf $(PREFIX)/bin/distrifs-mount $(DESTDIR)$(SBIN)/$$name || exit 1; \
	done
endif

# Removes what install made with the same settings. A helper that points elsewhere belongs to a
# package or to another installation, and stays.
uninstall: ## Undo make install
	rm -f $(PROGRAMS:%=$(DESTDIR)$(PREFIX)/bin/%)
ifneq ($(SBIN),)
	for name in $(HELPERS); do \
		[ "$$(readlink $(DESTDIR)$(SBIN)/$$name | tr -s /)" != "$$(echo $(PREFIX)/bin/distrifs-mount | tr -s /)" ] || rm $(DESTDIR)$(SBIN)/$$name || exit 1; \
	done
endif

# Packages and images for amd64 and arm64 in dist/. ARCHS=amd64 builds one; see docs/PACKAGES.md.
dist: ## Build packages and images into dist/
	GO=$(GO) packaging/build

clean: ## Remove bin/ and dist/
	rm -rf bin dist

package security

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/auth/authtest"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// frameTable says what a chunkserver does with each request from each peer: S is served, T is
// refused with TokenRefused, and - ends the connection. The columns are those of framePeers:
//
//	a  plaintext              f  client, no token             k  client, token to read only
//	b  TLS, no certificate    g  client, another's token      l  read-only client, its tokens
//	c  revoked client         h  client, wrong version        m  client, its tokens
//	d  foreign chunkserver    i  client, wrong chunk          n  admin, no token
//	e  master                 j  client, wrong chain          o  admin, its tokens
//	                                                          p  chunkserver, no token
var frameTable = []frameRow{
	//            abcdefghijklmnop
	{"write", 1, "-----TTTTTTTSTSS"},
	{"zero", 2, "-----TTTTTTTSTSS"},
	{"read", 3, "-----TTTTSSSSTSS"},
	{"sync", 4, "-----TTTTTTSSTSS"},
	{"reply", 5, "----------------"},
	{"alive", 6, "----------------"},
	{"extent", 7, "-----TTTTSSSSTSS"},
	{"sums", 8, "-----TTTTSSSSTSS"},
	{"hashes", 9, "-----TTTTSSSSTSS"},
	{"quiescent", 10, "-----TTTTSSSSTSS"},
	{"history", 11, "-----TTTTTTTTTTS"},
	{"loan", 0, "-----TTTTSSSSTSS"},
}

type frameRow struct {
	name string
	kind byte
	want string
}

// framePeer is a column: who connects, and the location that it puts into its requests.
type framePeer struct {
	name        string
	tls         *tls.Config // nil: plaintext
	chunk       uuid.UUID
	version     uint64
	chain       []*pb.Replica
	read, write []byte // tokens
	fence       uint32
}

func TestEveryFrameKindHasARow(t *testing.T) {
	golden, err := os.ReadFile("../../pipeline/testdata/frames.golden") // has every kind
	frameCheck(t, err)
	for line := range strings.Lines(string(golden)) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		frame, err := hex.DecodeString(text)
		frameCheck(t, err)
		if !slices.ContainsFunc(frameTable, func(row frameRow) bool { return row.kind == frame[4] }) {
			t.Errorf("frameTable has no row for kind %d, as in the frame %q", frame[4], name)
		}
	}
}

func TestEveryFrameAgainstEveryRole(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 2, Memory: true})
	want := bytes.Repeat([]byte{'.'}, proto.BlockSize)
	peers := framePeers(t, c, want)
	trusted, offset := peers[len(peers)-1], uint64(0)
	head := trusted.chain[0].Address
	for _, row := range frameTable {
		services := []samehost.Service{"", samehost.Data} // TCP first
		if row.name == "loan" {
			services = []samehost.Service{samehost.Chunks}
		}
		for _, service := range services {
			for column, p := range peers {
				length := uint64(1)
				if row.name == "hashes" {
					length = proto.BlockSize
				}
				got, _ := p.try(t, service, head, row, offset, length)
				if got != row.want[column] {
					t.Errorf("%s over %q from %s: got %c, want %c", row.name, service, p.name, got, row.want[column])
				}
				if fill, changes := map[string]byte{"write": 'W', "zero": 0}[row.name]; changes {
					if row.want[column] == 'S' {
						want[offset] = fill
					}
					offset++
				}
			}
		}
	}
	for _, replica := range trusted.chain {
		trusted.chain = []*pb.Replica{replica}
		if _, got := trusted.try(t, "", replica.Address, frameTable[2], 0, uint64(len(want))); !bytes.Equal(got, want) {
			t.Errorf("node %d holds %.80q, want only the served changes: %.80q", replica.Node, got, want)
		}
	}
	logs := c.Chunkservers[0].Output() + c.Chunkservers[1].Output()
	for _, cause := range []string{"no credentials", "revoked", "are for cluster", "a master has no access", "has no token", "does not allow"} {
		if !strings.Contains(logs, cause) {
			t.Errorf("no chunkserver has logged a refusal with %q", cause)
		}
	}
}

// framePeers stores content in a chunk, and returns the columns of frameTable for it.
func framePeers(t *testing.T, c *cluster.Cluster, content []byte) []framePeer {
	files := c.Client()
	var inodes []proto.InodeID
	for _, name := range []string{"/file", "/other"} {
		frameCheck(t, files.OS(t.Context()).WriteFile(name, content, 0o666))
		attr, err := files.Stat(t.Context(), name)
		frameCheck(t, err)
		inodes = append(inodes, attr.Inode)
	}
	frameCheck(t, files.Sync(t.Context()))
	join := func(role auth.Role, name string) string { return auth.File(c.Join(name, role, nil), role) }
	identity := func(file string) *tls.Config {
		certificate, err := tls.LoadX509KeyPair(file, file)
		frameCheck(t, err)
		return &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{certificate}}
	}
	locate := func(file string, ino proto.InodeID) framePeer {
		conn, err := c.DialMasters(t.Context(), filepath.Dir(file))
		frameCheck(t, err)
		defer conn.Close()
		frameCheck(t, conn.Await(t.Context()))
		reply, err := pb.NewMasterClient(conn).GetChunkLocation(t.Context(), &pb.GetChunkLocationRequest{Inode: uint64(ino), Count: 1})
		frameCheck(t, err)
		l := reply.Chunks[0]
		return framePeer{
			tls: identity(file), chunk: files.Cluster().ChunkUUID(proto.ChunkID(l.Chunk)), version: l.Version,
			chain: l.Chain, read: l.ReadToken, write: l.ChainToken,
		}
	}
	clientFile := join(auth.RoleClient, "client")
	client, other := locate(clientFile, inodes[0]), locate(clientFile, inodes[1])
	admin := locate(join(auth.RoleAdmin, "second-admin"), inodes[0])
	readOnly := locate(auth.File(c.Join("reader", auth.RoleClient, &pb.Export{Path: "/", ReadOnly: true}), auth.RoleClient), inodes[0])
	revoked := locate(join(auth.RoleClient, "revoked"), inodes[0])
	master, chunkserver := identity(join(auth.RoleMaster, "spare-master")), identity(join(auth.RoleChunkserver, "spare-chunkserver"))
	foreign := identity(auth.File(authtest.NewCA(t).Dir(auth.RoleChunkserver), auth.RoleChunkserver))

	c.Tool("identities", "revoke", "revoked").Must()
	cluster.Until(t, cluster.StartLimit, "the head knows of the revocation", func() error {
		if got, _ := revoked.try(t, "", client.chain[0].Address, frameTable[2], 0, 1); got != '-' {
			return fmt.Errorf("a read gets %c", got)
		}
		return nil
	})

	with := func(name string, p framePeer, change func(*framePeer)) framePeer {
		if p.name = name; change != nil {
			change(&p)
		}
		return p
	}
	as := func(config *tls.Config) func(*framePeer) {
		return func(p *framePeer) { p.tls, p.read, p.write = config, nil, nil }
	}
	return []framePeer{
		with("plaintext", client, func(p *framePeer) { p.tls = nil }),
		with("no certificate", client, func(p *framePeer) { p.tls = &tls.Config{InsecureSkipVerify: true} }),
		with("a revoked client", revoked, nil),
		with("a foreign chunkserver", client, as(foreign)),
		with("a master", client, as(master)),
		with("a client without a token", client, as(client.tls)),
		with("a client with another's token", admin, func(p *framePeer) { p.tls = client.tls }),
		with("a client with a token for another version", client, func(p *framePeer) { p.version++ }),
		with("a client with a token for another chunk", client, func(p *framePeer) { p.chunk = other.chunk }),
		with("a client with a token for another chain", client, func(p *framePeer) { p.chain = p.chain[:1] }),
		with("a client with a token to read", client, func(p *framePeer) { p.write = p.read }),
		with("a read-only client", readOnly, nil),
		with("a client", client, nil),
		with("an admin without a token", admin, as(admin.tls)),
		with("an admin", admin, nil),
		with("a chunkserver", client, as(chunkserver)),
	}
}

// try makes one request on a new connection, and returns its letter of frameTable and any data.
// It follows the specifications and shares no code with the client.
func (p framePeer) try(t *testing.T, service samehost.Service, address string, row frameRow, offset, length uint64) (byte, []byte) {
	var socket net.Conn
	var err error
	if service == "" {
		socket, err = net.Dial("tcp", address)
	} else {
		socket, err = samehost.Connect(service, address)
	}
	frameCheck(t, err)
	defer socket.Close()
	frameCheck(t, socket.SetDeadline(time.Now().Add(cluster.StopLimit)))
	var failure proto.Kind
	var data []byte
	conn, err := p.authenticate(t, socket, service != "")
	switch {
	case err != nil:
	case row.name == "loan":
		failure, err = p.borrow(t, socket.(*net.UnixConn))
	default:
		failure, data, err = exchangeFrame(conn, p.frame(row, offset, length))
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		t.Errorf("%s from %s: neither answered nor closed", row.name, p.name)
	case err != nil:
		return '-', nil
	case failure == proto.OK:
		return 'S', data
	case failure == proto.TokenRefused:
		return 'T', nil
	default:
		t.Errorf("%s from %s: %v", row.name, p.name, failure)
	}
	return '?', nil
}

func (p framePeer) authenticate(t *testing.T, socket net.Conn, local bool) (net.Conn, error) {
	if p.tls == nil {
		return socket, nil
	}
	conn := tls.Client(socket, p.tls)
	if !local {
		return conn, conn.Handshake()
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	frameCheck(t, err)
	binding := binary.LittleEndian.AppendUint32(boot[:36], uint32(os.Geteuid()))
	if _, err = conn.Write(binding); err == nil {
		_, err = io.ReadFull(conn, binding)
	}
	return socket, err
}

func frameSum(p []byte) uint32 { return crc32.Checksum(p, crc32.MakeTable(crc32.Castagnoli)) }

func (p framePeer) frame(row frameRow, offset, length uint64) []byte {
	le, h := binary.LittleEndian, make([]byte, 80)
	copy(h, "DFP\x01")
	h[4] = row.kind
	var meta, data []byte
	if row.name != "reply" && row.name != "alive" {
		token, hops := p.read, p.chain[:0]
		switch row.name {
		case "sync":
			token, hops, offset, length = p.write, p.chain[1:], 0, 0
		case "quiescent", "history":
			offset, length = 0, 0
		case "write", "zero":
			token, hops = p.write, p.chain[1:]
		default:
			offset = 0
		}
		if meta = slices.Clone(token); token != nil {
			h[5] = 8
		}
		for _, hop := range hops {
			meta = auth.AppendHop(meta, proto.NodeID(hop.Node), hop.Address)
		}
		if row.name == "history" {
			meta = append(meta, make([]byte, 28)...)
		}
		if row.name == "write" {
			data = bytes.Repeat([]byte{'W'}, int(length))
			meta = le.AppendUint32(meta, frameSum(data))
		}
		le.PutUint16(h[6:], uint16(len(hops)))
		le.PutUint64(h[8:], 1)
		copy(h[16:], p.chunk[:])
		le.PutUint64(h[32:], p.version)
		le.PutUint64(h[40:], offset)
		le.PutUint64(h[48:], length)
		le.PutUint32(h[56:], p.chain[0].Node)
		le.PutUint32(h[72:], p.fence)
	}
	le.PutUint32(h[64:], uint32(len(meta)))
	le.PutUint32(h[68:], frameSum(meta))
	le.PutUint32(h[76:], frameSum(h[:76]))
	return slices.Concat(h, meta, data)
}

func exchangeFrame(conn net.Conn, frame []byte) (failure proto.Kind, data []byte, err error) {
	le, h := binary.LittleEndian, make([]byte, 80)
	_, err = conn.Write(frame)
	for err == nil && h[4] != 5 { // skip alive frames
		_, err = io.ReadFull(conn, h)
	}
	if err != nil {
		return 0, nil, err
	}
	meta := uint64(le.Uint32(h[64:]))
	rest := make([]byte, meta+le.Uint64(h[48:]))
	_, err = io.ReadFull(conn, rest)
	return proto.Kind(le.Uint32(h[60:])), rest[meta:], err
}

func (p framePeer) borrow(t *testing.T, conn *net.UnixConn) (proto.Kind, error) {
	request := slices.Concat([]byte("DFSB\x02\x00\x00\x00"), p.chunk[:], binary.LittleEndian.AppendUint64(nil, p.version), p.read)
	if p.read != nil {
		request[4] = 3
	}
	if _, err := conn.Write(request); err != nil {
		return 0, err
	}
	reply, control := make([]byte, 64), make([]byte, unix.CmsgSpace(4))
	_, rights, _, _, err := conn.ReadMsgUnix(reply, control)
	if err != nil {
		return 0, err
	}
	failure := proto.Kind(binary.LittleEndian.Uint32(reply[4:]))
	if rights > 0 {
		unix.Close(int(binary.NativeEndian.Uint32(control[unix.CmsgLen(0):])))
	}
	if (rights > 0) != (failure == proto.OK) {
		t.Errorf("loan to %s: %v with %d bytes of descriptors", p.name, failure, rights)
	}
	return failure, nil
}

func frameCheck(t *testing.T, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

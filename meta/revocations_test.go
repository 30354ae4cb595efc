package meta_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/uuid"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// history is a secure cluster with a backup, whose chunkserver the test plays.
type history struct {
	*secured
	keys     string // the master's and the administrator's credentials
	server   string // the chunkserver's
	request  *pb.RegisterDataNodeRequest
	backup   string
	operator pb.SecurityClient
}

func newHistory(t *testing.T) *history {
	h := &history{secured: initAndServe(t, 0)}
	h.keys, h.operator = credentialsOf(h.cfg.Dir), h.admin()
	h.server = h.enroll("chunkserver", "server")
	h.request = &pb.RegisterDataNodeRequest{
		Instance: uuid.NewString(), Incarnation: uint64(proto.Incarnation(0).Next(1)), Address: "127.0.0.1:1", Levels: proto.SupportedLevels().Wire(),
	}
	reply := h.register()
	h.request.Cluster, h.request.Node = reply.Cluster, reply.Node
	return h
}

func (h *history) enroll(role, name string) (dir string) {
	dir = h.t.TempDir()
	noError(h.join(h.token(h.operator, &pb.CreateTokenRequest{Role: role, Name: name}), dir))
	return dir
}

func (h *history) revoke(name string) {
	h.soon("revoke "+name, func(ctx context.Context) error {
		_, err := h.operator.RevokeIdentity(ctx, &pb.RevokeRequest{Name: name})
		return err
	})
}

// register presents the revocations that the chunkserver has, and keeps those of the reply.
func (h *history) register() (reply *pb.RegisterDataNodeReply) {
	nodes := pb.NewDataNodesClient(h.as(h.server, auth.RoleChunkserver))
	h.soon("register", func(ctx context.Context) (err error) {
		reply, err = nodes.RegisterDataNode(ctx, h.request)
		return err
	})
	if reply.Security != nil {
		h.request.Revocations = [][]byte{reply.Security.Revocations}
	}
	return reply
}

func (h *history) backUp() {
	h.backup = filepath.Join(h.t.TempDir(), "backup")
	backups := pb.NewBackupsClient(h.as(h.keys, auth.RoleAdmin))
	h.soon("back up", func(ctx context.Context) error {
		_, err := backup.Save(disk.OS, h.backup, func(w io.Writer) error {
			stream, err := backups.Backup(ctx, &pb.BackupRequest{})
			for err == nil {
				var part *pb.BackupData
				if part, err = stream.Recv(); err == nil {
					_, err = w.Write(part.Data)
				}
			}
			if err == io.EOF {
				return nil
			}
			return err
		})
		return err
	})
}

// restore returns the configuration of a master that replaces the running one.
func (h *history) restore(keys string) meta.Config {
	h.master.Close()
	dir := filepath.Join(h.t.TempDir(), "restored")
	noError(backup.Restore(backup.RestoreOptions{FS: disk.OS, Source: h.backup, Dir: dir, Now: time.Now()}))
	return meta.Config{Dir: dir, Credentials: keys, DeadAfter: deadAfter, Heartbeat: heartbeat}
}

func (h *history) serveRestored() { h.secured = serveOnLoopback(h.t, h.restore(h.keys)) }

// wantExit checks that a restored master stops as soon as the chunkserver comes.
func (h *history) wantExit(keys, text string) {
	m, l := noError(meta.Open(context.Background(), h.restore(keys))), noError(net.Listen("tcp", "127.0.0.1:0"))
	defer m.Close()
	h.address = l.Addr().String()
	nodes := pb.NewDataNodesClient(h.as(h.server, auth.RoleChunkserver))
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Minute)
	defer cancel()
	go func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			_, _ = nodes.RegisterDataNode(ctx, h.request)
		}
		m.Close()
	}()
	wantText(h.t, "the restored master", m.Serve(l), text)
}

func copyOf(t *testing.T, dir string) string {
	to := filepath.Join(t.TempDir(), "copy")
	noError(0, os.CopyFS(to, os.DirFS(dir)))
	return to
}

func TestRestoreRevivesNoIdentityOrToken(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	revoked := map[auth.Role]string{}
	for _, role := range auth.Roles {
		revoked[role] = h.enroll(string(role), "old-"+string(role))
	}
	kept := h.enroll("client", "kept")
	used := h.token(h.operator, &pb.CreateTokenRequest{Role: "admin"})
	h.backUp()
	noError(h.join(used, t.TempDir()))
	for role := range revoked {
		h.revoke("old-" + string(role))
	}
	h.register()

	h.serveRestored()
	h.soon("the master leads", listMasters(h.as(kept, auth.RoleClient)))
	_, err := h.join(used, t.TempDir())
	wantText(t, "a token that was used up", err, "older than a restore")
	for _, role := range []auth.Role{auth.RoleAdmin, auth.RoleMaster} {
		suspect := pb.NewSecurityClient(h.as(revoked[role], role))
		h.soon("no change before the chunkservers were heard", refusedWith("who was revoked", func(ctx context.Context) error {
			_, err := suspect.CreateToken(ctx, &pb.CreateTokenRequest{Role: "admin", Secret: make([]byte, 16)})
			return proto.FromStatus(err)
		}))
	}
	h.token(pb.NewSecurityClient(h.as(h.keys, auth.RoleMaster)), &pb.CreateTokenRequest{Role: "chunkserver"})

	if reply := h.register(); reply.Reconciliation == nil || reply.Security != nil {
		t.Errorf("the first reply is %v", reply)
	}
	for range 2 {
		for role, dir := range revoked {
			h.soon(string(role), refusedWith("was revoked", listMasters(h.as(dir, role))))
		}
		h.soon("others stay", listMasters(h.as(kept, auth.RoleClient)))
		h.master.Close()
		h.start()
	}
}

func TestChunkserverCannotInventRevocations(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	kept := h.enroll("client", "kept")
	h.enroll("client", "laptop")
	h.backUp()
	h.revoke("laptop")
	security, sealed := h.register().Security, new(pb.SealedRevocations)
	noError(0, protobuf.Unmarshal(security.Revocations, sealed))
	victim := noError(auth.Load(auth.File(kept, auth.RoleClient))).Peer.ID
	sealed.Revocations = noError(protobuf.Marshal(&pb.Revocations{Identities: []*pb.Revocations_Identity{{Id: victim, Revoked: 1}}, NewestCa: 9}))
	h.request.Revocations = [][]byte{noError(protobuf.Marshal(sealed)), []byte("damaged")}

	h.serveRestored()
	h.register()
	h.soon("the identity stays", listMasters(h.as(kept, auth.RoleClient)))
}

// The chunkserver's list is replaced by that of each restored master.
func TestRevocationOutlivesARestoreThatDoesNotKnowTheIdentity(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	h.backUp()
	older, laptop := h.backup, h.enroll("client", "laptop")
	h.backUp()
	newer := h.backup
	h.revoke("laptop")
	h.register()

	h.backup = older
	h.serveRestored()
	h.register()
	h.request.Revocations = [][]byte{meta.RevocationsOf(h.master)}
	h.backup = newer
	h.serveRestored()
	h.register()
	h.soon("the laptop", refusedWith("was revoked", listMasters(h.as(laptop, auth.RoleClient))))
}

func TestRestoreRevivesNoRetiredCA(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	h.backUp()
	oldKeys, before := copyOf(t, h.keys), h.backup
	begun := noError(h.operator.RotateCA(t.Context(), &pb.RotateCARequest{}))
	h.backUp()
	h.register()
	during := *h
	during.secured, during.backup = new(*h.secured), before
	during.server, during.request = copyOf(t, h.server), protobuf.CloneOf(h.request)
	h.finishRotation(h.operator, begun.Generation)
	h.soon("the chunkserver hears of the end", func(context.Context) error {
		if keys := h.register().Security.TokenKeys; len(keys) != 1 {
			return fmt.Errorf("%d keys", len(keys))
		}
		return nil
	})

	h.serveRestored()
	h.register()
	if s := noError(h.master.Status(t.Context(), nil)).Security; s.Rotating {
		t.Error("the retired CA is trusted again")
	}
	during.wantExit(oldKeys, "before 'distrifs ca rotate'")
}

func TestRevokedMasterDoesNotServeARestore(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	removed := h.enroll("master", "removed")
	h.backUp()
	h.revoke("removed")
	h.register()
	h.wantExit(removed, "identity was revoked after the backup")
}

// storeBackup takes a scheduled backup as a chunkserver does.
func (h *history) storeBackup() (b *pb.StoredBackup, data []byte) {
	h.master.Close()
	h.cfg.BackupEvery = time.Second
	h.start()
	h.soon("receive a backup", func(ctx context.Context) error {
		h.register()
		stream, err := pb.NewDataNodesClient(h.as(h.server, auth.RoleChunkserver)).Heartbeat(ctx)
		for beat := uint64(1); err == nil; beat++ {
			err = stream.Send(&pb.HeartbeatRequest{
				Node: h.request.Node, Incarnation: h.request.Incarnation, Sequence: beat, Process: &pb.NodeProcess{KeepsBackups: true},
			})
			command, failed := stream.Recv()
			if piece := command.GetStoreBackup(); piece.GetLast() {
				b, data = piece.Backup, piece.Data
				return nil
			}
			err = errors.Join(err, failed)
			time.Sleep(50 * time.Millisecond)
		}
		return err
	})
	return b, data
}

func TestStoredBackupGivesAChunkserverNoPower(t *testing.T) {
	t.Parallel()
	h := newHistory(t)
	token := h.token(h.operator, &pb.CreateTokenRequest{Role: "master"})
	b, data := h.storeBackup()
	if bytes.Contains(data, token.Secret[:]) {
		t.Error("the backup has a token's secret")
	}
	server := noError(auth.Load(auth.File(h.server, auth.RoleChunkserver)))
	store := func(b *pb.StoredBackup, data []byte) meta.Config {
		h.backup = filepath.Join(t.TempDir(), storedbackup.Name(server.Peer.Cluster, b))
		noError(0, os.WriteFile(h.backup, data, 0o600))
		return h.restore(h.keys)
	}

	genuine := store(b, data)
	_, err := meta.Open(context.Background(), meta.Config{Dir: genuine.Dir, Credentials: h.server})
	wantText(t, "the chunkserver's credentials", err, "none for the role")
	for range 2 {
		noError(meta.Open(context.Background(), genuine)).Close()
	}

	data[40]++ // the time, and then the checksums of the header and of the file
	binary.LittleEndian.PutUint32(data[60:], crc32.Checksum(data[:60], crc32.MakeTable(crc32.Castagnoli)))
	digest := sha256.Sum256(data[:len(data)-sha256.Size])
	copy(data[len(data)-sha256.Size:], digest[:])
	for _, b.Mac = range [][]byte{b.Mac, nil} {
		_, err = meta.Open(context.Background(), store(b, data))
		wantText(t, "an altered backup", err, "no master of this cluster has written")
	}
}

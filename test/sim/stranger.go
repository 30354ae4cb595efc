package sim

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// knock has a process without valid credentials call on the servers for a while. It must get no
// answer but a refusal, and disturb nobody.
func (r *round) knock(random *rand.Rand) error {
	p := &process{host: r.uniqueName("stranger"), network: r.network}
	dir := r.dirOf(p.host)
	if _, err := auth.Found(auth.FoundOptions{MasterDir: dir, AdminDir: dir}); err != nil {
		return err
	}
	foreign, err := tls.LoadX509KeyPair(auth.File(dir, auth.RoleAdmin), auth.File(dir, auth.RoleAdmin))
	if err != nil {
		return err
	}
	transports := []credentials.TransportCredentials{
		insecure.NewCredentials(),
		credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}),
		credentials.NewTLS(&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{foreign}}),
	}
	r.history.note("%s begins to knock", p.host)
	defer r.history.note("%s is gone", p.host)
	defer p.kill() // its connections stay half open
	for range 5 + random.IntN(15) {
		to := address(oneOf(random, r.group.leader().name, r.oneMember(random).name, oneOf(random, r.chunks...).name))
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		if coin(random) {
			err = askUninvited(ctx, p, to, oneOf(random, transports...))
		} else {
			loiter(ctx, random, p, to)
		}
		if cancel(); err != nil {
			return err
		}
		r.history.count("knocks of strangers")
		time.Sleep(upTo(random, 500*time.Millisecond))
	}
	return nil
}

func askUninvited(ctx context.Context, p *process, to string, transport credentials.TransportCredentials) error {
	conn, err := grpc.NewClient("passthrough:///"+to, grpc.WithContextDialer(p.dial), grpc.WithTransportCredentials(transport))
	if err != nil {
		return err
	}
	defer conn.Close()
	attr, err := pb.NewMasterClient(conn).GetAttr(ctx, &pb.GetAttrRequest{Caller: &pb.Caller{}, Inode: uint64(proto.RootInode)})
	if err == nil {
		return fmt.Errorf("%s has answered a stranger: %v", to, attr)
	}
	return nil
}

// loiter leaves connections open that are silent, or stop in the middle of a greeting. Now and then
// they are more than a server keeps for one host.
func loiter(ctx context.Context, random *rand.Rand, p *process, to string) {
	count, greeting := 1, oneOf(random, "", "\x16\x03\x01\x02", "PRI * HTTP/2.0\r\n", "\xff\xff\xff\xff")
	if random.IntN(20) == 0 {
		count = auth.MaxPendingPerHost + 10
	}
	for range count {
		conn, err := p.dial(ctx, to)
		if err != nil {
			return
		}
		_, _ = conn.Write([]byte(greeting)) // the server may have closed it
	}
}

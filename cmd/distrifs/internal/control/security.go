package control

import (
	"context"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// SecurityClient calls the Security service of the leader.
type SecurityClient struct {
	pb.SecurityClient
	Conn *Conn
}

func dialSecurity(ctx context.Context, masters string) (SecurityClient, error) {
	conn, err := Dial(ctx, masters)
	return SecurityClient{pb.NewSecurityClient(conn), conn}, err
}

// WithSecurity runs a command that administers identities.
func WithSecurity(ctx context.Context, masters string, run func(SecurityClient) error) error {
	c, err := dialSecurity(ctx, masters)
	if err != nil {
		return err
	}
	defer c.Conn.Close()
	err = run(c)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// Call repeats an idempotent RPC through elections.
func Call[Request, Reply any](ctx context.Context, c SecurityClient, rpc func(context.Context, Request, ...grpc.CallOption) (Reply, error), request Request) (reply Reply, err error) {
	err = Mutate(ctx, c.Conn.Conn, func(ctx context.Context) (err error) {
		reply, err = rpc(ctx, request)
		return err
	})
	return reply, err
}

// CreateToken generates a join token, sets request.Secret and registers it with the leader.
func CreateToken(ctx context.Context, c SecurityClient, request *pb.CreateTokenRequest) (auth.JoinToken, *pb.TokenInfo, error) {
	token := auth.NewJoinToken(auth.Role(request.Role))
	request.Secret = token.Secret[:]
	info, err := Call(ctx, c, c.CreateToken, request)
	copy(token.Fingerprint[:], info.GetCaFingerprint())
	return token, info, err
}

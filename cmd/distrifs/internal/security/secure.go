package security

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// How long `secure` waits without progress for running processes to pick up new credentials.
const (
	adoptionLimit      = 3 * time.Second  // the user may or may not have made them
	localAdoptionLimit = 20 * time.Second // this command has made them
)

// SecureCommand returns 'distrifs secure'.
func SecureCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "secure",
		Short: "Convert an open cluster to a secure one while it runs",
		Long: `Convert an open cluster in steps: first the masters get credentials, then the chunkservers,
then the clients. Running programs pick them up, so nothing is restarted or remounted. The
cluster stays open to everybody until the last step. A conversion cannot be undone.

Each run goes as far as it can and prints what to run where; its exit status is 0 once the
cluster is secure. The first run saves the administrator's credentials in the directory
given by --credentials, or else in the default location.

A cluster that this user started with 'distrifs up' on this machine is converted in one run,
and gets its credentials in DIR/credentials.`,
		Example: `distrifs secure
distrifs secure --master 10.0.0.1:9420`,
	}
	force := c.Flags().Bool("force", false, "in the last step, cut off the clients that have no credentials")
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		ctx, err := beginSecuring(ctx, *master)
		if err != nil {
			return err
		}
		return control.WithSecurity(ctx, *master, func(c control.SecurityClient) error { return continueSecuring(ctx, c, *force) })
	})
	return c
}

// localConversion is a cluster of `distrifs up`, whose credentials `secure` creates by itself.
type localConversion interface {
	AdminDir() string
	EnrollWaiting(ctx context.Context, c control.SecurityClient, waiting []*pb.UnsecuredPeer) error
}

// beginSecuring returns a context with an administrator's credentials. It creates the first ones
// if the cluster is open.
func beginSecuring(ctx context.Context, masters string) (context.Context, error) {
	own := login.From(ctx)
	source, err := login.Login{Dir: own.Dir, Roles: []auth.Role{auth.RoleAdmin, auth.RoleMaster}}.Open(masters)
	switch {
	case err == nil && source.Credentials() != nil:
		return ctx, nil
	case err != nil && proto.KindOf(err) != proto.NotFound:
		return nil, err
	}
	var dir string
	err = control.WithSecurity(login.With(ctx, auth.None, nil), masters, func(c control.SecurityClient) error {
		reply, err := control.Call(ctx, c, c.ContinueSecuring, &pb.ContinueSecuringRequest{})
		if err != nil {
			return err
		}
		if local := findLocalConversion(c.Conn.Target(), reply.MasterDir); local != nil && own.Dir == "" {
			dir = local.AdminDir()
		} else if dir, err = own.Destination(); err != nil {
			return err
		}
		admin, err := auth.BeginSecuring(ctx, c, dir)
		if err == nil {
			fmt.Printf("created the cluster's CA; the administrator's credentials are in %s\n", output.Printable(admin.Path))
		}
		return err
	})
	return login.With(ctx, dir, login.AdminRoles), err
}

func continueSecuring(ctx context.Context, c control.SecurityClient, force bool) error {
	var last *pb.ContinueSecuringReply
	var progress time.Time
	request := &pb.ContinueSecuringRequest{}
	for delays := progressPoll.Start(); ; {
		reply, err := control.Call(ctx, c, c.ContinueSecuring, request)
		if err != nil {
			return err
		}
		limit, local := adoptionLimit, findLocalConversion(c.Conn.Target(), reply.MasterDir)
		if local != nil {
			limit = localAdoptionLimit
		}
		if last == nil || reply.Phase != last.Phase || !slices.EqualFunc(reply.Waiting, last.Waiting, samePeer) {
			if local != nil {
				if err := enrollLocal(ctx, c, local, reply.Waiting); err != nil {
					return err
				}
			}
			last, progress, delays = reply, time.Now(), progressPoll.Start()
		}
		if reply.Phase == pb.SecurityPhase_PHASE_SECURE {
			_, err = fmt.Println("the cluster is secure: nobody is served without credentials")
			return err
		}
		if time.Since(progress) > limit && len(reply.Waiting) > 0 {
			// Only now, so that --force spares the clients that are about to pick up credentials.
			if !force || request.Force || reply.Phase != pb.SecurityPhase_PHASE_CLIENTS {
				printNextStep(os.Stdout, c.Conn.Addresses(), login.From(ctx).Dir, reply.Waiting)
				return errors.New("the conversion is not finished, and the cluster is still open to everybody")
			}
			request.Force = true
		}
		if err := delays.Wait(ctx); err != nil {
			return err
		}
	}
}

// enrollLocal retries while the leader is Busy: it probes the other masters again for each
// chunkserver's token, and one that has answered before may miss that probe.
func enrollLocal(ctx context.Context, c control.SecurityClient, local localConversion, waiting []*pb.UnsecuredPeer) error {
	for start, delays := time.Now(), progressPoll.Start(); ; {
		err := local.EnrollWaiting(ctx, c, waiting)
		if proto.KindOf(err) != proto.Busy || time.Since(start) > localAdoptionLimit || delays.Wait(ctx) != nil {
			return err
		}
	}
}

func samePeer(a, b *pb.UnsecuredPeer) bool { return a.Role == b.Role && a.Name == b.Name }

// printNextStep explains how the peers of the earliest role get credentials.
func printNextStep(w io.Writer, masters, credentials string, waiting []*pb.UnsecuredPeer) {
	var role auth.Role
	var names []string
	for _, role = range []auth.Role{auth.RoleMaster, auth.RoleChunkserver, auth.RoleClient} {
		for _, peer := range waiting {
			if peer.Role == string(role) {
				names = append(names, peer.Name)
			}
		}
		if len(names) > 0 {
			break
		}
	}
	fmt.Fprintf(w, "Waiting for the credentials of %s:\n", english.Plural(len(names), string(role), ""))
	for _, name := range names {
		fmt.Fprintf(w, "  %s\n", output.Printable(name))
	}
	here, there := []string{"--master", masters}, []string{"--master", masters}
	if fallback, _ := auth.DefaultDir(); credentials != "" && credentials != fallback {
		here = append(here, "--credentials", credentials)
	}
	if role == auth.RoleMaster {
		there = append(there, "--credentials", "MASTERDIR/credentials")
	}
	fmt.Fprintf(w, "1. Here:\n     distrifs token create %s --role %s --uses %d\n", printable.Words(here...), printable.Word(string(role)), len(names))
	fmt.Fprintf(w, "2. On the host of each, as the user that runs it; paste the token when asked:\n     distrifs join %s\n", printable.Words(there...))
	fmt.Fprintf(w, "3. Here:\n     distrifs secure %s\n", printable.Words(here...))
	switch role {
	case auth.RoleMaster:
		fmt.Fprintln(w, "MASTERDIR is the master's --dir. Start a master that is down, or remove it from the group.")
	case auth.RoleChunkserver:
		fmt.Fprintln(w, "The chunkservers must run. One join serves all that a user runs on a host.")
	default:
		fmt.Fprintln(w, "A mount that gets --export, --read-only or --root-squash must be mounted again.\n--force cuts off those that are left.")
	}
}

package security

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
)

// maxTokenInput bounds what is read in search of a token, in bytes.
const maxTokenInput = 4096

// JoinCommand returns 'distrifs join'.
func JoinCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "join [TOKEN-FILE]",
		Short: "Get credentials for this machine with a join token",
		// Unlike cli.Args, this never repeats an operand, which may be a token.
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return cli.Usagef("expected one token, but got %d arguments", len(args))
			}
			return nil
		},
		Long: `Exchange a token from 'distrifs token create' for an identity. The private key is made here
and never leaves this machine. The token also proves that --master is the right cluster.

The credentials are saved as ROLE.pem in the directory given by --credentials, or else in
the default location, where all programs of this user find them. One directory holds one
identity of each role.

It asks for the token, or reads it from standard input or from TOKEN-FILE. A token also works
in place of TOKEN-FILE, but other users can then see it in the process list.`,
		Example: `distrifs join --master 10.0.0.1:9420
distrifs join --master 10.0.0.1:9420 --credentials /srv/master/credentials <token.txt`,
	}
	file := c.Flags().String("token-file", "", "read the token from this `file`")
	name := c.Flags().String("name", "", "`name` of the identity; by default the token's, or one made of the role and the host")
	cli.MarkSettings(c.Flags(), "token-file", "name")
	force := c.Flags().Bool("force", false, "replace existing credentials of the same role")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		masters, err := control.ParseMasters(*master)
		if err != nil {
			return err
		}
		dir, err := login.From(ctx).Destination()
		if err != nil {
			return err
		}
		token, err := FindToken(ctx, args, *file, os.Stdin)
		if err != nil {
			return err
		}
		if _, err := control.Reach(login.With(ctx, auth.None, nil), *master); err != nil {
			return err
		}
		o := auth.JoinOptions{Token: token, Masters: masters, Dir: dir, Name: *name, Replace: *force}
		joined, err := auth.Join(ctx, o)
		if proto.KindOf(err) == proto.WrongCluster {
			if o.Masters = control.WithOtherMasters(ctx, masters); len(o.Masters) > len(masters) {
				joined, err = auth.Join(ctx, o)
			}
		}
		if err != nil {
			return err
		}
		_, err = fmt.Printf("joined cluster %v as %s (role %s); the credentials are in %s\n",
			joined.Peer.Cluster, output.Printable(joined.Peer.Name), joined.Peer.Role, output.Printable(joined.Path))
		return err
	})
	return c
}

// FindToken takes the token from the operand, from a file, or from stdin.
func FindToken(ctx context.Context, args []string, file string, stdin *os.File) (auth.JoinToken, error) {
	if len(args) > 0 {
		if file != "" {
			return auth.JoinToken{}, cli.Usagef("give the token either as an argument or with --token-file")
		}
		token, err := auth.ParseJoinToken(args[0])
		if err == nil {
			return token, nil
		}
		// Anything else is a mistyped token, which an error about a file would repeat.
		if _, missing := os.Lstat(args[0]); missing != nil && args[0] != "-" && (!strings.Contains(args[0], "/") || strings.Contains(args[0], auth.TokenPrefix)) {
			return token, err
		}
		file = args[0]
	}
	type result struct {
		token auth.JoinToken
		err   error
	}
	done := make(chan result, 1)
	go func() { // a terminal or a FIFO may block until Ctrl-C
		token, err := readToken(file, stdin)
		done <- result{token, err}
	}()
	select {
	case r := <-done:
		return r.token, r.err
	case <-ctx.Done():
		return auth.JoinToken{}, context.Cause(ctx)
	}
}

// readToken stops at the first complete token, which a mail program may have wrapped.
func readToken(file string, input *os.File) (token auth.JoinToken, err error) {
	source, interactive := "standard input", false
	if file != "" && file != "-" {
		if input, err = os.Open(file); err != nil {
			return token, fmt.Errorf("read the token: %w", err)
		}
		defer input.Close()
		source = output.Printable(file)
	} else if interactive = term.IsTerminal(int(input.Fd())); interactive {
		fmt.Fprint(os.Stderr, "token: ")
	}
	lines := bufio.NewScanner(io.LimitReader(input, maxTokenInput))
	err = fmt.Errorf("%s holds no token", source)
	for text := ""; lines.Scan(); {
		if text += strings.TrimSpace(lines.Text()); text == "" {
			continue
		}
		if token, err = auth.ParseJoinToken(text); err == nil || interactive {
			return token, err
		}
	}
	return token, cmp.Or(lines.Err(), err)
}

package main

import (
	"errors"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/syncx"
)

// readiness answers /readyz.
func readiness(server *fusefs.Server, c *client.Client) func() error {
	return func() error {
		switch {
		case syncx.IsClosed(server.Ended()):
			return errors.New("unmounted")
		case !c.Stats().Connected:
			return errors.New("no contact with a master")
		}
		return nil
	}
}

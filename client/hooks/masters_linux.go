package hooks

// CacheMasters keeps the addresses of a secure cluster's masters in a file, so that a later mount can
// start after all the given ones have been replaced. It precedes Connect or Inherit.
func (s *Succession) CacheMasters(file string) {
	if own := s.c.Source.Credentials(); own != nil && !own.Peer.Converting {
		s.c.Conn.RememberIn(file, true, s.c.Logger) // until the process ends
	}
}

package catalog

import "io"

// Write writes a snapshot.
func (s *State) Write(w io.Writer) error { return ErrVersion }

// Read reads a snapshot, to the end of r.
func Read(r io.Reader) (*State, error) { return nil, ErrVersion }

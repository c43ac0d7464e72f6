package server

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"

	"github.com/trivium-mq/trivium/protocols/admin"
)

// definitionsMark names the checksum of the last definitions file that was loaded.
const definitionsMark = "definitions"

// loadDefinitions imports definitions.file when the node starts. A single node does so at every
// start. A cluster does so only if the file has changed, so that the restart of one node does not
// undo changes made through the API.
func (n *process) loadDefinitions() error {
	c := n.config.Definitions
	if c.File == "" {
		return nil
	}
	file, err := os.ReadFile(c.File)
	if err != nil {
		return ConfigError{fmt.Errorf("definitions.file: %w", err)}
	}
	sum := sha256.Sum256(file)
	if bytes.Equal(n.broker.Topology.Mark(definitionsMark), sum[:]) && !n.broker.Node.Alone() {
		return nil
	}
	skipped, err := n.http.LoadDefinitions(n.ctx, n.broker, file, c.SkipUnsupported)
	if errors.Is(err, admin.ErrDefinitions) {
		return ConfigError{fmt.Errorf("definitions.file %s: %w", c.File, err)}
	}
	if err != nil {
		return fmt.Errorf("definitions.file %s: %w", c.File, err)
	}
	for _, p := range skipped {
		n.log.Warn().Stringer("problem", p).Msg("skipped an unsupported definition")
	}
	n.log.Info().Str("file", c.File).Int("skipped", len(skipped)).Msg("loaded definitions")
	return n.broker.Topology.SetMark(definitionsMark, sum[:])
}

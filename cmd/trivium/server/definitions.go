package server

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/metasvc"
)

// definitionsMark names the checksum of the last definitions file that was loaded.
const definitionsMark = "definitions"

// administrator returns the first administrator of the configuration.
func (p *process) administrator() users.Admin {
	c := p.config
	admin := users.Admin{User: c.Admin.User, Password: c.Admin.Password, PasswordHash: c.Admin.PasswordHash}
	if admin.User == "" && c.Definitions.File != "" && !c.Dev { // the development mode needs guest
		file, _ := os.ReadFile(c.Definitions.File) // loadDefinitions reports the error
		admin.Imported = definitions.HasAdministrator(file)
	}
	return admin
}

// loadDefinitions imports definitions.file when the node starts. A single node does so at every
// restart. A cluster and a restored node do so only if the file has changed, so that they do not
// undo changes made through the API.
func (p *process) loadDefinitions() error {
	c := p.config.Definitions
	if c.File == "" {
		return nil
	}

	file, err := os.ReadFile(c.File)
	if err != nil {
		return ConfigError{fmt.Errorf("definitions.file: %w", err)}
	}

	if p.broker.Node.Cluster != nil && !p.imported() {
		p.awaitFirstImport()
	}
	sum := sha256.Sum256(file)
	if bytes.Equal(p.broker.Topology.Mark(definitionsMark), sum[:]) && !p.broker.RestartedAlone() {
		return nil
	}

	report, err := definitions.Load(p.ctx, p.broker, p.audit.Log, file, c.SkipUnsupported)
	if errors.Is(err, definitions.ErrInvalid) {
		return ConfigError{fmt.Errorf("definitions.file %s: %w", c.File, err)}
	}
	if err != nil {
		return fmt.Errorf("definitions.file %s: %w", c.File, err)
	}

	for _, problem := range report.Problems {
		p.log.Warn().Stringer("problem", problem).Msg("skipped an unsupported definition")
	}
	for _, warning := range report.Warnings {
		p.log.Warn().Stringer("warning", warning).Msg("imported a definition with a change")
	}
	p.log.Info().Str("file", c.File).Int("skipped", len(report.Problems)).Msg("loaded definitions")
	return p.broker.Topology.SetMark(definitionsMark, sum[:])
}

// Limits of the wait before a cluster's first import.
const (
	seedTimeout         = 15 * time.Second // for the nodes in cluster.join
	dataGroupsTimeout   = 30 * time.Second // for them and their data groups
	leaderImportTimeout = 5 * time.Second  // for the catalog leader's import
	importPoll          = 50 * time.Millisecond
)

// imported reports whether the cluster has loaded a definitions file.
func (p *process) imported() bool { return p.broker.Topology.Mark(definitionsMark) != nil }

// awaitFirstImport waits until a new cluster has its data groups, because it would otherwise
// have to split them at once. It then lets the catalog leader go first: nodes that import at the
// same time do not see each other's choices, and spread the topics unevenly.
func (p *process) awaitFirstImport() {
	node := p.broker.Node
	ctx, cancel := context.WithTimeout(p.ctx, dataGroupsTimeout)
	defer cancel()

	if !node.Cluster.AwaitDataGroups(ctx, seedTimeout) && p.ctx.Err() == nil {
		p.log.Warn().Msg("some data groups are not ready; importing definitions into the others")
	}
	for end := time.Now().Add(leaderImportTimeout); time.Now().Before(end) && !p.imported(); {
		if leader, _ := node.Leader(metasvc.CatalogGroup); leader == node.ID() {
			return
		}
		select {
		case <-time.After(importPoll):
		case <-p.ctx.Done():
			return
		}
	}
}

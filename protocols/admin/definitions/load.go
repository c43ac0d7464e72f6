package definitions

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// The names of the marks that describe the last loaded file. A mark is a named value in the catalog.
const (
	recordMark = "definitions.record" // an importRecord
	// nodeMarkPrefix and a node's name are the mark with the importRecord of that node's last start.
	nodeMarkPrefix = "definitions.node."
	// checksumMark holds the file's SHA-256, which is all that a build of cluster version 1 knows of it.
	checksumMark = "definitions"
)

// protocol labels the connections of Load like those of an import through the HTTP API.
const protocol kernel.Protocol = "http"

// ErrInvalid matches the error of Load for a file that must be corrected.
var ErrInvalid = errors.New("invalid definitions")

// editedWithUpgrade is the warning of a start whose file differs from the last one that an older program has imported.
var editedWithUpgrade = api.ImportProblem{
	Kind: "file",
	Name: "definitions.file",
	Reason: "it was edited together with the upgrade, so this start cannot tell those edits from an operator's changes, " +
		"and has only declared tenants, queues, topics, exchanges and bindings; no later start imports the other edits, " +
		"or repeats this warning; `trivium definitions diff` shows them",
}

// behindTheCluster is the warning of a node for which isBehind is true.
var behindTheCluster = api.ImportProblem{
	Kind: "file",
	Name: "definitions.file",
	Reason: "it differs from the file that the cluster has imported last, and a node imports only what has changed since " +
		"its own last start; give all nodes the same file, and compare it with `trivium definitions diff`",
}

// HasLoaded reports whether a node of the cluster has loaded a file.
func HasLoaded(b *Cluster) bool {
	return b.Topology.Mark(recordMark) != nil || b.Topology.Mark(checksumMark) != nil
}

// Load imports the whole-broker definitions file of a starting node, in YAML or JSON. It undoes no change that an operator
// has made since the last Load, and discards no message; see selection. A member of a cluster and a restored node import
// nothing of an unchanged file, and the report is then nil.
//
// If skipUnsupported is set, Load skips the objects with problems and lists them in the report; otherwise any problem is
// an ErrInvalid and nothing is imported. log may be nil.
func Load(ctx context.Context, b *Cluster, log *audit.Log, content []byte, skipUnsupported bool) (*api.ImportReport, error) {
	s := newSelection(b, content)
	isDue := s.isFileEdited || b.RestartedAlone()
	if !isDue && s.isFileRecorded {
		return nil, s.store(content)
	}

	f, err := parseFile(content)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	warnings := importWarnings(b, f, nil)
	s.reduce(f)
	p := planImport(b, f, append(s.warnings, warnings...))
	s.recordUsers(p)

	var report *api.ImportReport
	if isDue {
		if (len(p.problems) > 0 && !skipUnsupported) || p.Overflowed() {
			return nil, fmt.Errorf("%w: %w", ErrInvalid, p.Refusal())
		}
		s.skipLosses(ctx, p)
		if err := p.Apply(ctx, configurationImporter(b, log)); err != nil {
			return nil, err
		}
		report = new(p.Report())
	}

	return report, s.store(content)
}

// nodeRecord returns the record of this node's last start. ok is false if it has had none with its present data directory.
func nodeRecord(b *Cluster) (r importRecord, ok bool) {
	r, ok = parseImportRecord(b.Topology.Mark(nodeMarkPrefix + b.Node.Identity.Node))
	return r, ok && r.parts[directoryPart(b, &r)]
}

// directoryPart ties the record of a node to its data directory, because a replacement may have the same name.
func directoryPart(b *Cluster, r *importRecord) digest {
	return r.digestOf("node", b.Node.Identity.Incarnation)
}

// isBehind reports whether the node has started with another file than the cluster has imported last.
func isBehind(b *Cluster) bool {
	last, _ := parseImportRecord(b.Topology.Mark(recordMark))
	own, ok := nodeRecord(b)
	areComplete := own.file != digest{} && last.file != digest{}
	return ok && areComplete && bytes.Equal(own.salt, last.salt) && own.file != last.file
}

// store records the start. The cluster's record gets only what has been imported, so that other nodes import the rest.
func (s *selection) store(content []byte) error {
	own := s.next.without(s.skipped...)
	if !s.keepsRecord {
		imported := own.without(s.withheld...)
		delete(imported.parts, directoryPart(s.b, &own))
		if err := cmp.Or(setMark(s.b, recordMark, imported.encode()), updateChecksum(s.b, content)); err != nil {
			return err
		}
	}

	own.parts[directoryPart(s.b, &own)] = true
	return setMark(s.b, nodeMarkPrefix+s.b.Node.Identity.Node, own.encode())
}

func setMark(b *Cluster, name string, value []byte) error {
	if bytes.Equal(value, b.Topology.Mark(name)) {
		return nil
	}
	return b.Topology.SetMark(name, value)
}

// newSelection compares the content of a file with the one that the cluster has imported last, and with the node's own last one.
func newSelection(b *Cluster, content []byte) *selection {
	last, hasRecord := parseImportRecord(b.Topology.Mark(recordMark))
	s := &selection{
		b:        b,
		last:     last,
		next:     importRecord{salt: last.salt, file: last.slowDigestOf(content), parts: map[digest]bool{}},
		users:    map[string]userState{},
		policies: map[objectID][]digest{},
	}

	own, hasStarted := nodeRecord(b)
	if hasStarted {
		s.own = own.parts
	}
	isAlone := b.Node.Alone() && !b.Node.ExpectsPeers() // the cluster's record is then that of the node

	checksum := b.Topology.Mark(checksumMark)
	switch {
	case hasRecord && last.file == s.next.file:
		s.isFileRecorded = true
		s.next.parts = maps.Clone(last.parts)
	case hasStarted && own.file == own.slowDigestOf(content):
		s.isFileRecorded, s.keepsRecord = true, true
		s.next = own
	case bytes.Equal(checksum, checksumOf(content)):
		s.adopts = true
	case hasRecord && !hasStarted && !isAlone: // nothing says whether its file is newer or older than the cluster's
		s.adopts, s.keepsRecord = true, true
		s.isFileEdited = true
	case !hasRecord && checksum != nil:
		s.adopts = true
		s.isFileEdited = true
		s.warnings = append(s.warnings, editedWithUpgrade)
	default:
		s.isFileEdited = true
	}
	return s
}

func checksumOf(content []byte) []byte {
	sum := sha256.Sum256(content)
	return sum[:]
}

// updateChecksum keeps checksumMark current while the cluster may have older nodes, which would otherwise import the whole
// file again. Afterwards it deletes the mark, against which guesses at the file's passwords would be fast.
func updateChecksum(b *Cluster, content []byte) error {
	var checksum []byte
	if b.Node.Cluster != nil && b.Node.ClusterVersion() < version.V2 {
		checksum = checksumOf(content)
	}
	return setMark(b, checksumMark, checksum)
}

func configurationImporter(b *Cluster, log *audit.Log) Importer {
	return Importer{
		Audit: log,
		Actor: audit.Configuration,
		Connect: func(vhost string) (*broker.Conn, error) {
			return b.Operate(kernel.Identity{Tenant: vhost}, kernel.ConnectionInfo{
				Protocol: protocol,
				Name:     "definitions",
				Request:  true,
			})
		},
	}
}

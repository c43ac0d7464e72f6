package cluster

import (
	"crypto/rand"
	"encoding/hex"
	"errors"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// Identity identifies a node. Open generates Boot if it is 0.
type Identity = transport.Identity

// Refusal is the error with which a peer rejects a node or its request.
type Refusal = transport.Refusal

// Errors of Open and Join.
var (
	// ErrInsecure means that the listener is not on a loopback address and TLS is not
	// configured.
	ErrInsecure = errors.New("cluster: a non-loopback address requires TLS certificates (cluster.ca, cluster.cert, cluster.key)")
	// ErrBootstrap tells the caller to bootstrap a new cluster: this node is the first
	// seed, it has met no member, and a majority of the seeds belong to no cluster. A majority
	// is required because unreachable seeds may be members, and a first seed that lost its
	// disk must not start a second cluster while they are down.
	ErrBootstrap = errors.New("cluster: this node must bootstrap the cluster")
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("cluster: closed")
	// ErrUnknownNode means that no member has the given name.
	ErrUnknownNode = errors.New("cluster: no such node")
)

// NewIncarnation returns a random ID for a data directory.
func NewIncarnation() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}

// RaftName returns the Raft ID of a joining node. The bootstrap node uses its node ID
// instead.
func RaftName(node, incarnation string) string {
	return node + "-" + incarnation[:min(len(incarnation), 8)]
}

// Final reports whether err permanently rejects this node with its current data directory
// and configuration, so that retrying is pointless.
func Final(err error) bool {
	r, ok := errors.AsType[*Refusal](err)
	if !ok {
		return false
	}
	return expelled(r) || r.Code == transport.CodeCluster || r.Code == transport.CodeCertificate || r.Code == transport.CodeStandby
}

// Removed reports whether err rejects this node because it was removed from the cluster.
func Removed(err error) bool {
	r, ok := errors.AsType[*Refusal](err)
	return ok && r.Code == transport.CodeRemoved
}

// expelled reports whether a refusal rejects the node's data directory or its program.
func expelled(r *Refusal) bool {
	switch r.Code {
	case transport.CodeIncarnation, transport.CodeDuplicate,
		transport.CodeRemoved, transport.CodeRolledBack, transport.CodeVersion:
		return true
	}
	return false
}

package broker

import (
	"context"
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Revoked console logins are KV state of the durable data group:
//
//	key   "l/" user
//	value access.Revocations
func revocationsKey(user string) []byte { return []byte("l/" + user) }

// IssueToken returns a login token for a user who has authenticated; see access.Token.
func (s *NodeAdmin) IssueToken(u *kernel.User) (token, proof string) {
	return access.IssueToken(s.node.Identity.Secret, u, s.node.now())
}

// VerifyToken returns the user of a login token. It reads the local replicas, which may
// lag on a follower. Errors: CodeAccessRefused, or CodeUnavailable if the token is
// refused on possibly stale data.
func (s *NodeAdmin) VerifyToken(token, proof string, remote net.Addr) (*kernel.User, error) {
	_, u, _, err := s.verifyToken(token, proof, remote)
	if err != nil && s.node.active.Load() == nil {
		if stale := s.node.CheckStale(); stale != nil {
			return nil, stale
		}
	}
	return u, err
}

func (s *NodeAdmin) verifyToken(token, proof string, remote net.Addr) (t access.Token, u *kernel.User, revoked access.Revocations, err error) {
	t, u, err = access.VerifyToken(s.node.Identity.Secret, token, proof, remote, s.node.now(), s.node.Catalog.State().User)
	if err != nil {
		return t, nil, revoked, err
	}
	value, err := s.node.Store.Get(revocationsKey(t.User))
	if err == nil {
		revoked, err = access.ReadRevocations(value)
	}
	if err == nil {
		err = revoked.Check(t)
	}
	if err != nil {
		return t, nil, revoked, err
	}
	return t, u, revoked, nil
}

// RevokeToken durably invalidates a login token. It works only on the leader. Errors:
// CodeAccessRefused (already invalid), CodeUnavailable, CodeUnknown.
func (s *NodeAdmin) RevokeToken(ctx context.Context, token, proof string, remote net.Addr) error {
	s.revoking.Lock()
	defer s.revoking.Unlock()
	t, _, revoked, err := s.verifyToken(token, proof, remote)
	if err != nil {
		return err
	}
	revoked.Add(t, s.node.now())
	ctx, cancel := context.WithTimeout(ctx, commitWait)
	defer cancel()
	return s.node.Store.Put(ctx, []placement.KV{{Key: revocationsKey(t.User), Value: revoked.Append(nil)}})
}

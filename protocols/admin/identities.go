package admin

import (
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// maxIdentitySessions is how many MQTT sessions a listing of identities examines.
const maxIdentitySessions = 2000

// identityInfo describes an external identity.
type identityInfo struct {
	Name          string    `json:"name"`
	Authenticator string    `json:"authenticator"`
	Connections   int       `json:"connections"`
	Sessions      int       `json:"sessions"`
	Queues        int       `json:"queues"` // that it has declared
	Revoked       bool      `json:"revoked"`
	RevokedAt     time.Time `json:"revoked_at,omitzero"`
}

// identityTable collects identities by name.
type identityTable map[string]*identityInfo

// of returns the entry of a user. That of a local user is not kept.
func (t identityTable) of(user string) *identityInfo {
	if info, ok := t[user]; ok {
		return info
	}
	authenticator, _ := kernel.SplitUser(user)
	info := &identityInfo{Name: user, Authenticator: authenticator}
	if kernel.IsExternal(user) {
		t[user] = info
	}
	return info
}

// listIdentities is GET /api/identities. The broker keeps no list of external identities, so it shows
// those that are revoked or connected, or that have a queue or a session.
func listIdentities(c *call) error {
	all := identityTable{}
	for _, r := range c.s.broker.RevokedIdentities() {
		info := all.of(r.User)
		info.Revoked = true
		info.RevokedAt = time.UnixMilli(r.Time).UTC()
	}

	if c.r.URL.Query().Get("revoked") != "true" {
		if err := c.addActiveIdentities(all); err != nil {
			return err
		}
	}

	var rows []identityInfo
	for _, name := range slices.Sorted(maps.Keys(all)) {
		rows = append(rows, *all[name])
	}
	return list(c, rows, func(i *identityInfo) string { return i.Name }, func(i *identityInfo) any { return i })
}

func (c *call) addActiveIdentities(all identityTable) error {
	for _, x := range c.connections(&statuspb.ConnectionsRequest{}) {
		all.of(string(x.User)).Connections++
	}
	c.s.broker.View.State().Topics(func(t *kernel.Topic) {
		if t.Queue != nil {
			all.of(t.Queue.Declarer.User()).Queues++
		}
	})
	l, err := newSessionList(c, url.Values{})
	if err != nil {
		return err
	}

	for seen := 0; !l.done() && seen < maxIdentitySessions; {
		sessions, err := l.next(maxIdentitySessions - seen)
		if err != nil {
			return err
		}
		seen += len(sessions)
		for _, s := range c.describeSessions(sessions, false) {
			all.of(s.User).Sessions++
		}
	}
	return nil
}

// revokeIdentity is PUT /api/identities/{user}/revocation.
func revokeIdentity(c *call) error {
	if err := c.s.broker.RevokeIdentity(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}

// restoreIdentity is DELETE /api/identities/{user}/revocation.
func restoreIdentity(c *call) error {
	if err := c.s.broker.RestoreIdentity(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}

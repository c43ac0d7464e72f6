package admin

import (
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// maxIdentitySessions is how many MQTT sessions a listing of identities examines.
const maxIdentitySessions = 2000

// identityTable collects identities by name.
type identityTable map[string]*api.Identity

// of returns the entry of a user, and adds it if necessary. For a local user it returns a temporary entry that is not
// in the table.
func (t identityTable) of(user string) *api.Identity {
	if info, ok := t[user]; ok {
		return info
	}
	authenticator, _ := kernel.SplitUser(user)
	info := &api.Identity{Name: user, Authenticator: authenticator}
	if kernel.IsExternal(user) {
		t[user] = info
	}
	return info
}

// listIdentities shows the external identities that are revoked or connected, or that have a queue or a session. The
// broker keeps no list of other external identities.
func listIdentities(c *caller, req *api.ListIdentitiesRequest) (*rest.Rows[api.Identity], error) {
	all := identityTable{}
	for _, r := range c.s.broker.RevokedIdentities() {
		info := all.of(r.User)
		info.Revoked = true
		info.RevokedAt = time.UnixMilli(r.Time).UTC()
	}

	if !req.Revoked {
		if err := c.addActiveIdentities(all); err != nil {
			return nil, err
		}
	}

	var rows []api.Identity
	for _, name := range slices.Sorted(maps.Keys(all)) {
		rows = append(rows, *all[name])
	}
	return rest.Items(rows, func(i *api.Identity) string { return i.Name }), nil
}

func (c *caller) addActiveIdentities(all identityTable) error {
	for _, x := range c.connections(&statuspb.ConnectionsRequest{}) {
		all.of(string(x.User)).Connections++
	}
	c.s.broker.View.State().Topics(func(t *kernel.Topic) {
		if t.Queue != nil {
			all.of(t.Queue.Declarer.User()).Queues++
		}
	})
	l, err := newSessionList(c, &api.ListMQTTSessionsRequest{}, api.ListOptions{})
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

func revokeIdentity(c *caller, req *api.UserPath) (api.NoContent, error) {
	return api.NoContent{}, c.s.broker.RevokeIdentity(c.ctx, req.User)
}

func restoreIdentity(c *caller, req *api.UserPath) (api.NoContent, error) {
	return api.NoContent{}, c.s.broker.RestoreIdentity(c.ctx, req.User)
}

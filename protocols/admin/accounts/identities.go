package accounts

import (
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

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
func listIdentities(c *request.Caller, req *api.ListIdentitiesRequest) (*rest.Rows[api.Identity], error) {
	all := identityTable{}
	for _, r := range c.Broker.RevokedIdentities() {
		info := all.of(r.User)
		info.Revoked = true
		info.RevokedAt = time.UnixMilli(r.Time).UTC()
	}

	if !req.Revoked {
		if err := addActiveIdentities(c, all); err != nil {
			return nil, err
		}
	}

	var rows []api.Identity
	for _, name := range slices.Sorted(maps.Keys(all)) {
		rows = append(rows, *all[name])
	}
	return rest.Items(rows, func(i *api.Identity) string { return i.Name }), nil
}

func addActiveIdentities(c *request.Caller, all identityTable) error {
	for _, x := range objects.Connections(c, &statuspb.ConnectionsRequest{}) {
		all.of(string(x.User)).Connections++
	}
	c.Broker.View.State().Topics(func(t *kernel.Topic) {
		if t.Queue != nil {
			all.of(t.Queue.Declarer.User()).Queues++
		}
	})
	l, err := objects.NewSessionList(c, &api.ListMQTTSessionsRequest{}, api.ListOptions{})
	if err != nil {
		return err
	}

	for seen := 0; !l.Done() && seen < objects.MaxIdentitySessions; {
		sessions, err := l.Next(objects.MaxIdentitySessions - seen)
		if err != nil {
			return err
		}
		seen += len(sessions)
		for _, s := range objects.DescribeSessions(c, sessions, false) {
			all.of(s.User).Sessions++
		}
	}
	return nil
}

func revokeIdentity(c *request.Caller, req *api.UserPath) (api.NoContent, error) {
	return api.NoContent{}, c.Broker.RevokeIdentity(c.Ctx, req.User)
}

func restoreIdentity(c *request.Caller, req *api.UserPath) (api.NoContent, error) {
	return api.NoContent{}, c.Broker.RestoreIdentity(c.Ctx, req.User)
}

package accounts

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// previewUserDeletion lists the objects that act with a user's permissions, and says whether each would stop if the
// user were deleted.
func previewUserDeletion(c *request.Caller, req *api.UserPath) (*rest.Rows[api.Owned], error) {
	user := req.User
	if _, err := c.Broker.User(user); err != nil {
		return nil, rest.ErrNotFound
	}

	vhosts := c.VisibleVHosts()
	rows := append(workersOf(c.Backend, user, vhosts), redirectsOf(c.Backend, user, vhosts)...)
	return rest.Items(rows, func(o *api.Owned) string { return o.Name }), nil
}

// workersOf returns the exchange logs, routes and shovels of a user.
func workersOf(s *request.Backend, user string, vhosts []string) (rows []api.Owned) {
	add := func(vhost, kind, name string, outlives bool) {
		effect := "stops until a user sets it again"
		if outlives {
			effect = "goes on with a copy of the permissions and denials that the user has now"
		}
		rows = append(rows, api.Owned{VHost: vhost, Kind: kind, Name: name, User: user, Stops: !outlives, Effect: effect})
	}

	dir := s.Broker.View.Directory()
	owns := func(owner kernel.Owner) bool { return owner == kernel.NewOwner(user) }
	for _, l := range s.Status.ExchangeLogs(vhosts...) {
		if owns(l.Owner) {
			add(l.Tenant, "exchange_log", l.Exchange, dir.Outlives(l.Owner, l.Tenant))
		}
	}
	for _, g := range objects.TopicRoutes(s, vhosts...) {
		if r := g.Spec.Route; owns(r.Owner) {
			add(r.Tenant, "route", r.Name, dir.Outlives(r.Owner, r.Tenant))
		}
	}
	for _, vhost := range vhosts {
		for _, spec := range s.Bridges.Shovels.List(vhost) {
			if owns(spec.Owner) && spec.Result == nil {
				add(vhost, "shovel", spec.Name, spec.OutlivesUser(dir))
			}
		}
	}
	return rows
}

// redirectsOf returns the policies and queues that redirect messages, for example as dead letters, with a user's
// permissions.
func redirectsOf(s *request.Backend, user string, vhosts []string) (rows []api.Owned) {
	s.Broker.View.State().Policies(func(p *kernel.Policy) {
		if p.Author == kernel.NewOwner(user) {
			rows = append(rows, api.Owned{
				VHost:  p.Tenant,
				Kind:   "policy",
				Name:   p.Name,
				User:   user,
				Stops:  false,
				Effect: "goes on, but what it redirects no longer reaches MQTT until another user sets it",
			})
		}
	})

	for _, g := range s.Status.Queues(vhosts...) {
		q := g.Queue()
		if q != nil && q.Declarer == kernel.NewOwner(user) &&
			queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange) != nil {
			rows = append(rows, api.Owned{
				VHost:  g.Address.Tenant,
				Kind:   "queue",
				Name:   g.Name,
				User:   user,
				Stops:  false,
				Effect: "goes on, but its dead letters no longer reach MQTT until another user declares it",
			})
		}
	}
	return rows
}

// previewEndOfUsers counts the sessions of some users, and names the objects that act with their permissions.
func previewEndOfUsers(c *request.Caller, users ...string) (*api.DiscardPreview, error) {
	if err := c.Reserve(objects.SessionListMemory); err != nil {
		return nil, err
	}

	p := objects.NewDiscardPreview()
	vhosts, sessions := c.VisibleVHosts(), 0
	for _, user := range users {
		for _, o := range append(workersOf(c.Backend, user, vhosts), redirectsOf(c.Backend, user, vhosts)...) {
			p.AddDependent(strings.ReplaceAll(o.Kind, "_", " "), o.Name, "in tenant '"+o.VHost+"' "+o.Effect)
		}

		n, err := objects.AddSessions(c, p, &api.ListMQTTSessionsRequest{User: user}, objects.NotCounted("user", user))
		if err != nil {
			return nil, err
		}
		sessions += n
	}
	p.AddEffect("This closes the user's connections, and deletes %s.", objects.Counted(sessions, "MQTT session"))
	return p.DiscardPreview, nil
}

func previewDeleteUser(c *request.Caller, req *api.UserPath) (*api.DiscardPreview, error) {
	if _, err := c.Broker.User(req.User); err != nil {
		return nil, rest.ErrNotFound
	}
	return previewEndOfUsers(c, req.User)
}

func previewDeleteUsers(c *request.Caller, req *api.DeleteUsersRequest) (*api.DiscardPreview, error) {
	existing := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(req.Body.Users))), func(name string) bool {
		_, err := c.Broker.User(name)
		return err != nil
	})
	return previewEndOfUsers(c, existing...)
}

func previewRevocation(c *request.Caller, req *api.UserPath) (*api.DiscardPreview, error) {
	return previewEndOfUsers(c, req.User)
}

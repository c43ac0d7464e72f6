package shovel

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// maxCancelled limits Spec.Cancelled.
const maxCancelled = 8

// collects reports whether a source has a queue or a session that collects messages for the shovel.
func (e *Endpoint) collects() bool { return e.Exchange != nil || e.Protocol == MQTT }

// sameSession reports whether other reads the queue or session in which a remote source collects messages.
func (e *Endpoint) sameSession(other *Endpoint) bool {
	sameKind := other.CollectsRemotely() && e.Protocol == other.Protocol
	return sameKind && e.broker() == other.broker() && e.clientID() == other.clientID()
}

// clientID returns the MQTT client ID that a remote endpoint states, or "".
func (e *Endpoint) clientID() string {
	u, err := ParseURI(e.URIs[0])
	if err != nil {
		return ""
	}
	return u.Query().Get(ParameterClientID)
}

// inherit takes over the progress and the remote backlog of the definition that s replaces.
func (s *Spec) inherit(old *Spec) {
	if old.Result == nil && old.Source.Identity() == s.Source.Identity() && old.Until == s.Until && old.Count == s.Count {
		s.ID, s.Created = old.ID, old.Created
	}
	s.Subscriber = old.SubscriberID()
	s.Cancelled = slices.Clone(old.Cancelled)

	sameArguments := old.Source
	sameArguments.ConsumerArguments = s.Source.ConsumerArguments
	keepsGroup := !s.Source.Remote() && sameArguments.Identity() == s.Source.Identity()
	if keepsGroup && s.Source.Stream && !sameJSON(old.Source.ConsumerArguments, s.Source.ConsumerArguments) {
		s.Warning = "the shovel keeps its position, because x-stream-offset applies only to a new shovel; " +
			"delete it and create it again to start elsewhere"
	}

	if e := &old.Source; e.CollectsRemotely() {
		s.Cancelled = append(s.Cancelled, e.feed())
		if !e.sameSession(&s.Source) {
			s.Warning = fmt.Sprintf("messages that the former source has collected stay at %s until its queue or session expires; "+
				"set that source again to move them", Redact(e.URIs[0]))
		}
	}

	s.Cancelled = slices.DeleteFunc(s.Cancelled, func(f kernel.Feed) bool { return s.Source.Remote() && f == s.Source.feed() })
	s.Cancelled = s.Cancelled[max(len(s.Cancelled)-maxCancelled, 0):]
}

// checkCollector returns the CodePrecondition with which Put would refuse the source of next: it would abandon the queue in
// which the shovel collects, or the name of that queue is taken.
func checkCollector(state *catalog.State, next *Spec) error {
	e := &next.Source
	if old, ok := SpecIn(state, next.Tenant, next.Name); ok && old.Source.CollectsHere() {
		_, queue := findSource(state, old)
		keepsQueue := e.CollectsHere() && e.Tenant == old.Source.Tenant
		if !keepsQueue && (old.Result == nil || queue != nil) {
			return kernel.Errorf(kernel.CodePrecondition, kindShovel, next.Name,
				"the shovel collects messages in vhost '%s', so its source must stay an exchange or an MQTT filter there; "+
					"add a second shovel, and delete the first once it has caught up", old.Source.Tenant)
		}
	}

	if !e.CollectsHere() {
		return nil
	}
	return topology.CheckCollectorName(state, e.Tenant, ownName(next), next.key())
}

// mqttClient is what another broker knows an MQTT session by, within one tenant's shovels. The users of a broker
// share its client IDs, unless their logins have the form "vhost:user" with different vhosts.
type mqttClient struct {
	tenant, host, port, vhost, id string
	stateTopic                    string // in place of id, for the connection that keeps one
}

var defaultMQTTPorts = map[string]string{"mqtt": "1883", "mqtts": "8883"}

// clientsOf returns the clients with an explicit ID as which an endpoint of the shovel may connect.
func (s *Spec) clientsOf(e *Endpoint) (list []mqttClient) {
	if e.Protocol != MQTT || s.Result != nil {
		return nil
	}
	for _, uri := range e.URIs {
		if u, err := ParseURI(uri); err == nil && u.Query().Get(ParameterClientID) != "" {
			list = append(list, s.clientAt(u))
		}
	}
	return list
}

func (s *Spec) clientAt(u *url.URL) mqttClient {
	login := u.User.Username()
	return mqttClient{
		tenant: s.Tenant,
		host:   strings.ToLower(u.Hostname()),
		port:   cmp.Or(u.Port(), defaultMQTTPorts[u.Scheme]),
		vhost:  login[:max(0, strings.LastIndexByte(login, ':'))],
		id:     u.Query().Get(ParameterClientID),
	}
}

// ClientIDs finds endpoints that would take over each other's MQTT session. Its values are the names of shovels.
type ClientIDs map[mqttClient]string

// Add adds the endpoints of a shovel. It returns CodePrecondition if one of them has the tenant, host, port, vhost and
// client ID of an endpoint that was added before.
func (ids ClientIDs) Add(spec *Spec) error {
	for _, e := range []*Endpoint{&spec.Source, &spec.Target} {
		clients := spec.clientsOf(e)
		for _, client := range clients {
			if other, taken := ids[client]; taken {
				return kernel.Errorf(kernel.CodePrecondition, kindShovel, spec.Name,
					"shovel '%s' already connects to %s with client_id '%s', and a second connection would take over and erase "+
						"its session; give each direction its own client_id", other, client.host, client.id)
			}
		}
		for _, client := range clients {
			ids[client] = spec.Name
		}
	}
	return ids.addStateTopic(spec)
}

// addStateTopic adds the state topic of a shovel. Two shovels would overwrite each other's state there.
func (ids ClientIDs) addStateTopic(spec *Spec) error {
	if spec.StateTopic == "" || spec.Result != nil {
		return nil
	}
	u, err := ParseURI(spec.stateEndpoint().URIs[0])
	if err != nil {
		return err
	}

	key := spec.clientAt(u)
	key.id, key.stateTopic = "", spec.StateTopic
	if other, taken := ids[key]; taken {
		return kernel.Errorf(kernel.CodePrecondition, kindShovel, spec.Name,
			"shovel '%s' already keeps that state topic at %s; one shovel is enough for a link", other, key.host)
	}
	ids[key] = spec.Name
	return nil
}

// ClientIDsOf returns the client IDs of a tenant's shovels, without the shovels that are about to be replaced.
func (s *Service) ClientIDsOf(state *catalog.State, tenant string, isReplaced func(name string) bool) ClientIDs {
	ids := ClientIDs{}
	for _, spec := range s.specs(state, topology.ShovelKey(tenant, "")) {
		if !isReplaced(spec.Name) {
			_ = ids.Add(spec) // a conflict between two others does not concern the caller
		}
	}
	return ids
}

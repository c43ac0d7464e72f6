package topology

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// The kinds of objects in permission checks and in errors.
const (
	KindExchange    = access.KindExchange
	KindQueue       = access.KindQueue
	KindTopic       = access.KindTopic
	KindGroup       = access.KindGroup
	KindTransaction = access.KindTransaction
	KindCluster     = access.KindCluster
)

// Permissions holds a client's permissions for one directory snapshot and one grant.
type Permissions struct {
	dir    *access.Directory
	grant  *kernel.Grant
	rights *access.Rights // nil if access was revoked
	serial uint64         // identifies it without keeping the directory in memory
}

// Permissions returns the client's current permissions. The pointer changes whenever the permissions of this client or
// of any local user may have changed, so callers may use it as a cache key.
func (c *Client) Permissions() *Permissions {
	d := cmp.Or(c.directory, c.s.view.Directory())
	if h := c.rights.Load(); h != nil && h.dir == d && h.grant == c.grant.Load() && !h.rights.Stale() {
		return h
	}

	id := c.Identity()
	h := &Permissions{dir: d, grant: id.Grant, serial: c.s.permissionSerial.Add(1)}
	switch {
	case c.operator:
		h.rights = d.AllRights()
	case c.info.SessionClientID:
		h.rights = d.MQTTRightsOf(id, c.info.ClientID)
	default:
		h.rights = d.RightsOf(id, c.info.ClientID)
	}

	if h.rights.HasMQTTRules() {
		c.hadMQTTRules.Store(true)
	}
	h.rights.RecordFailuresIn(&c.unanswered)
	c.rights.Store(h)
	return h
}

// Unanswered returns how many questions about the client an access.Authorizer has left unanswered. The May methods report
// false for those, so a request whose result depends on them must end with UnansweredSince.
func (c *Client) Unanswered() uint32 { return c.unanswered.Count() }

// UnansweredSince returns access.ErrUnanswered if the result of Unanswered is no longer before.
func (c *Client) UnansweredSince(before uint32) error {
	if c.Unanswered() != before {
		return access.ErrUnanswered
	}
	return nil
}

// Rights returns the user's current permissions.
func (c *Client) Rights() *access.Rights { return c.Permissions().rights }

// Checker returns an access.Checker with the user's current permissions. The Checker and the May methods of Client
// report no denial, so they suit listings and choices between objects. To authorize a request, use the Allow methods,
// which log and count a denial.
func (c *Client) Checker() access.Checker {
	return access.Checker{
		Rights:              c.Rights(),
		Table:               c.tenant.Table(),
		IgnoresTopicDenials: c.ignoresTopicDenials,
		ShovelGroup:         c.shovelGroup,
		Shovel:              c.shovel,
	}
}

// MayDo reports whether the user may perform an operation on an object.
func (c *Client) MayDo(op kernel.Operation, kind, name string) bool {
	return c.Checker().Operation(op, kind, name).Allowed
}

// May is MayDo for the operation of an action.
func (c *Client) May(act kernel.Action, kind, name string) bool {
	return c.MayDo(act.Operation(), kind, name)
}

// listingChecker is Checker for objects that the request has not named; see access.Question.ForListing.
func (c *Client) listingChecker() access.Checker {
	checker := c.Checker()
	checker.Rights = checker.Rights.ForListing()
	return checker
}

// MayList is MayDo for a listing or a pattern, which selects among objects that the request has not named.
func (c *Client) MayList(op kernel.Operation, kind, name string) bool {
	return c.listingChecker().Operation(op, kind, name).Allowed
}

// MayListByCluster is MayList with access.Checker.ByCluster.
func (c *Client) MayListByCluster(op kernel.Operation, kind, name string) bool {
	return c.listingChecker().ByCluster(op, kind, name).Allowed
}

// listingQuestions is how many questions one listing asks an access.Authorizer at once. One at a time, a listing of a few
// hundred topics would exceed the timeouts of clients whenever the cached answers have expired. A denied topic takes three
// questions, so with 50 ms for each, 300 such topics take 3 s. kcat waits for 5 s.
const listingQuestions = 16

// describable removes the topics that the user may not describe from a list.
func (c *Client) describable(topics []*kernel.Topic) []*kernel.Topic {
	isHidden := func(t *kernel.Topic) bool { return !c.MayList(kernel.OpDescribe, KindTopic, t.Name) }
	if !c.Rights().Delegated() {
		return slices.DeleteFunc(topics, isHidden)
	}

	var askers sync.WaitGroup
	var taken atomic.Int64 // the askers share the topics, so that one slow answer delays no other topic
	for range min(listingQuestions, len(topics)) {
		askers.Go(func() {
			for i := taken.Add(1) - 1; i < int64(len(topics)); i = taken.Add(1) - 1 {
				if isHidden(topics[i]) {
					topics[i] = nil
				}
			}
		})
	}
	askers.Wait()
	return slices.DeleteFunc(topics, func(t *kernel.Topic) bool { return t == nil })
}

// MayMonitor reports whether access.Checker.Monitor allows the operation.
func (c *Client) MayMonitor(op kernel.Operation) bool { return c.Checker().Monitor(op).Allowed }

// MayReadTopic reports whether AllowTopic would succeed.
func (c *Client) MayReadTopic(kind kernel.TopicKind, name string) bool {
	return c.Checker().ReadTopic(kind, name).Allowed
}

// HasTag reports whether the connection's user has a tag.
func (c *Client) HasTag(tag string) bool {
	return slices.Contains(c.s.view.Directory().Tags(c.Identity()), tag)
}

// MaySeeUser reports whether a listing that MayMonitor permits may name a local user. An ACL holds in one
// tenant, so it shows only the users with access to that tenant.
func (c *Client) MaySeeUser(name string) bool {
	if c.HasTag(kernel.TagAdministrator) || c.HasTag(kernel.TagMonitoring) {
		return true
	}
	return c.s.view.Directory().Rights(name, c.tenant.Name(), "") != nil
}

// AllowOperation returns CodeAccessRefused unless the user may perform an operation on an object.
func (c *Client) AllowOperation(op kernel.Operation, kind, name string) error {
	return c.Enforce(c.Checker().Operation(op, kind, name))
}

// Allow is AllowOperation for the operation of an action.
func (c *Client) Allow(act kernel.Action, kind, name string) error {
	return c.AllowOperation(act.Operation(), kind, name)
}

// AllowAny returns CodeAccessRefused unless the user may describe an object, which any permission on it implies. It is
// for requests such as a passive declare.
func (c *Client) AllowAny(kind, name string) error {
	return c.AllowOperation(kernel.OpDescribe, kind, name)
}

// AllowOneOf returns CodeAccessRefused unless the user may perform at least one of ops. The denial names the first
// operation as missing.
func (c *Client) AllowOneOf(kind, name string, ops ...kernel.Operation) error {
	if slices.ContainsFunc(ops[1:], func(op kernel.Operation) bool { return c.MayDo(op, kind, name) }) {
		return nil
	}
	return c.AllowOperation(ops[0], kind, name)
}

// AllowByCluster returns CodeAccessRefused unless access.Checker.ByCluster allows the operation.
func (c *Client) AllowByCluster(op kernel.Operation, kind, name string) error {
	return c.Enforce(c.Checker().ByCluster(op, kind, name))
}

// AllowMonitor returns CodeAccessRefused unless MayMonitor is true.
func (c *Client) AllowMonitor(op kernel.Operation) error { return c.Enforce(c.Checker().Monitor(op)) }

// AllowTag returns CodeAccessRefused unless the user has one of the tags.
func (c *Client) AllowTag(tags ...string) error {
	if slices.ContainsFunc(tags, c.HasTag) {
		return nil
	}
	names := strings.Join(tags, " or ")
	err := kernel.Errorf(kernel.CodeAccessRefused, "cluster", "", "this action requires the %s tag", names)
	err.Cause = kernel.CauseDenied
	return c.denied(&denial{error: err, permission: names})
}

// AllowTopic checks that the user may read everything that feeds a topic.
func (c *Client) AllowTopic(kind kernel.TopicKind, name string) error {
	return c.Enforce(c.Checker().ReadTopic(kind, name))
}

// AllowGroup checks that the user may consume in a share group.
func (c *Client) AllowGroup(addr kernel.ShareGroupAddress) error {
	return c.Enforce(c.Checker().Group(addr))
}

// AllowSubscription checks that the user may have an MQTT subscription that reads a share group.
func (c *Client) AllowSubscription(addr kernel.ShareGroupAddress) error {
	return c.Enforce(c.Checker().SharedSubscription(addr))
}

// AllowConsumer checks that a consumer may stay in a share group after a change of permissions. kafka is set if it
// joined with a ShareGroupSpec. It does not block, so an access.Authorizer is not asked again.
func (c *Client) AllowConsumer(addr kernel.ShareGroupAddress, kafka bool) error {
	switch r := c.Rights(); {
	case r.Delegated():
		return c.Enforce(r.UnlessGroupDenied(kernel.OpRead, addr))
	case kafka:
		return c.Enforce(c.decideKafkaGroup(c.s.view.State(), consuming, addr))
	}
	return c.AllowGroup(addr)
}

// allowDeadLetters requires read on the new queue, and the right to publish where its dead letters go.
func (c *Client) allowDeadLetters(q *QueueSpec) error {
	a := queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange)
	if a == nil {
		return nil
	}
	if err := c.Allow(kernel.Read, KindQueue, q.Name); err != nil {
		return err
	}

	exchange, _ := a.Value.(string)
	var key *string
	if a := queuesettings.Find(q.Arguments, queuesettings.DeadLetterKey); a != nil {
		text, _ := a.Value.(string)
		key = &text
	}
	return c.Enforce(c.Checker().DeadLetterTarget(exchange, key))
}

// allowAlternate requires read on the new exchange and write on its alternate.
func (c *Client) allowAlternate(x *kernel.Exchange) error {
	alternate := x.Text(kernel.ArgAlternate)
	if alternate == "" {
		return nil
	}
	if err := c.Allow(kernel.Read, KindExchange, x.Name); err != nil {
		return err
	}
	return c.Enforce(c.Rights().WholeExchange(kernel.OpWrite, alternate))
}

package laws

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// In these features, messages have nowhere to go for a while, and no setting allows their loss. They have queues of their
// own, and a policy that takes precedence over those of the plan. Each busy plan has all of them.
var outages = []feature{
	{name: "outage of workers", draw: drawWorkerOutage},
	{name: "retry queue with a full target", draw: drawFullRetryTarget},
}

const (
	// retryPrefix begins the name of a queue in which messages only wait for their TTL.
	retryPrefix    = "retries"
	outagePriority = 3
)

// drawWorkerOutage lets a consumer return each message more often than the default delivery limit allows. No target
// takes the dead letters.
func drawWorkerOutage(g *generator) {
	tasks := g.name("tasks")
	s := settings{"message-ttl": longTTL}
	if g.oneIn(2) {
		g.exchange("unbound", "fanout", "")
		s = merge(s, settings{"dead-letter-exchange": "unbound", "dead-letter-routing-key": tasks})
	}
	g.setPolicy("of-"+tasks, policy{"^" + tasks + "$", outagePriority, s})
	g.declareAs("quorum", tasks, "", settings{}, nil)
	g.publishBatch(address{key: tasks}, 0)

	c := g.consumption(tasks, admin, amqp091)
	c.habit = []disposition{requeue}
	c.requeues = defaultDeliveryLimit + 1
	g.attach(c)
	g.moveLeaders()
	g.rest()
}

// drawFullRetryTarget lets messages expire towards a full queue, and replaces the policy that sends them there.
func drawFullRetryTarget(g *generator) {
	retries, work := g.name(retryPrefix), g.name("work")
	g.setPolicy("of-"+work, policy{"^" + work + "$", outagePriority, settings{"max-length": 3, "overflow": "reject-publish"}})
	g.declareAs(pick(g, "classic", "quorum"), work, "", settings{}, nil)

	name := "of-" + retries
	toWork := policy{"^" + retries + "$", outagePriority, settings{"dead-letter-exchange": "", "dead-letter-routing-key": work}}
	g.setPolicy(name, toWork)
	g.declareAs(pick(g, "classic", "quorum"), retries, "", settings{"message-ttl": shortTTL}, nil)
	g.publishBatch(address{key: retries}, 0)
	g.rest()

	g.clearPolicy(name)
	if g.plan.nodes == 1 && g.oneIn(3) {
		drawRestart(g)
	}
	g.moveLeaders()
	if g.oneIn(2) {
		g.setPolicy(name, toWork)
		g.publishBatch(address{key: retries}, 0)
	}
	g.rest()
}

// moveLeaders adds a step that gives all groups of a cluster another leader, and then their former one again.
func (g *generator) moveLeaders() {
	if g.plan.nodes > 1 {
		g.add(step{command: "# move each leader away and back", act: (*run).moveLeaders})
	}
}

func (r *run) moveLeaders(s *step) outcome {
	return failure(unknown, moveLeadersAwayAndBack(r.cluster, r.node(s.node)))
}

// moveLeadersAwayAndBack does so for each group that the node at knows, and stops at the first error.
func moveLeadersAwayAndBack(cluster *harness.Cluster, at *harness.Node) error {
	status, err := at.Status()
	for _, group := range status.Groups {
		leader, lookUpErr := cluster.GroupLeader(group.Group, harness.Timeout)
		if err = cmp.Or(err, lookUpErr); err != nil {
			break
		}

		next := cluster.Nodes[(slices.Index(cluster.Nodes, leader)+1)%len(cluster.Nodes)]
		err = cmp.Or(next.LeadGroup(group.Group), leader.LeadGroup(group.Group))
	}
	return err
}

package problem

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

const fullAdvice = "Start or add consumers, or purge the queue. If a policy sets its length limit, raise that. " +
	"A limit in the queue's arguments cannot be changed, so replace the queue with a larger one."

// obstacleTexts describes each kind of obstacle. message has a verb for the number of messages.
var obstacleTexts = map[statuspb.Obstacle_Kind]struct {
	kind                   Kind
	severity               Severity
	title, message, advice string
}{
	statuspb.Obstacle_KIND_FULL: {
		FullQueue, Warning, "A queue is full", "It refuses publishes, with %s ready.", fullAdvice,
	},
	statuspb.Obstacle_KIND_DELIVERY: {
		Stuck, Error, "Delivery is stuck", "Consumers are waiting, but get none of its %s.",
		"Look for another problem with its records or its data group, and see the log of the node that leads it.",
	},
	statuspb.Obstacle_KIND_DEAD_LETTERS: {
		Stuck, Error, "Dead letters are stuck", "No target takes %s.",
		kernel.DeadLetterAdvice + " The dead letters then go on.",
	},
	statuspb.Obstacle_KIND_HELD_DEAD_LETTERS: {
		Stuck, Error, "Dead letters are stuck", "Permissions leave %s without a target.",
		"Let the queue's declarer, or the author of its policy, read the queue and write to the target. " +
			"The node's log names the user. " +
			"If that user was deleted, declare the queue or set the policy again as another.",
	},
	statuspb.Obstacle_KIND_DENIED_DEAD_LETTERS: {
		Stuck, Warning, "Dead letters are denied", "A denial keeps %s from their target.",
		"If the denial is intended, change the queue's dead-letter exchange or delete the queue. " +
			"Otherwise remove it. The node's log names the user.",
	},
	statuspb.Obstacle_KIND_RETRIES: {
		NoProgress, Warning, "A queue completes nothing", "", // see describeRetries
		"See the consumers' logs, and correct them.", // see setAsideAdvice
	},
	statuspb.Obstacle_KIND_OVER_LIMIT: {
		FailingMessages, Warning, "Messages keep failing",
		"It keeps %s beyond the default delivery limit. Each failure doubles the delay until the next attempt, up to an hour.",
		"See the consumers' logs, and correct them.", // see overLimitAdvice
	},
	statuspb.Obstacle_KIND_KEPT_HISTORY: {
		KeptHistory, Warning, "An unacknowledged message keeps old messages", "", // see describeKeptHistory
		"Let a consumer acknowledge the message, or reject it without requeuing. " +
			"If a consumer holds it and hangs, close that consumer's connection.", // see setAsideAdvice
	},
	statuspb.Obstacle_KIND_SESSION_LOG: {
		Stuck, Error, "Messages of MQTT sessions are stuck", "The sessions do not get %s.",
		"Look for another problem with stored records, and see the logs of the nodes.",
	},
	// A transaction ends by itself with its timeout, and some producers rightly keep one open for minutes.
	statuspb.Obstacle_KIND_TRANSACTION: {
		Stuck, Warning, "A Kafka transaction stays open", "Consumers do not get %s until it ends.",
		"Check its producer, which `trivium transaction list` shows, or abort it.",
	},
}

// ofObstacles returns the full queues and the stuck work, and the data groups that could not be asked for them.
func (s *Service) ofObstacles(ctx context.Context) (list []Problem) {
	obstacles, missing := s.broker.Status.Obstacles(ctx)
	for _, o := range obstacles {
		if p, ok := s.describeObstacle(o); ok {
			list = append(list, p)
		}
	}

	for _, group := range missing {
		name := kernel.Location{Group: group}.String()
		list = append(list, Problem{
			Kind:     Unchecked,
			Severity: Warning,
			Name:     name,
			Title:    "A data group was not checked",
			Object:   groupObject(group),
			Message: fmt.Sprintf(
				"No leader of %s answered. Its queues, stored records, routes, shovels and Kafka groups may have problems.",
				name),
			Advice: "Ask again in a few seconds. If it stays so, see `trivium cluster status`.",
			Public: Text{"A part of the cluster did not answer, so this list may be incomplete.", askOperator},
		})
	}
	return list
}

func (s *Service) describeObstacle(o *statuspb.Obstacle) (_ Problem, known bool) {
	texts, known := obstacleTexts[o.Kind]
	if !known {
		return Problem{}, false
	}

	address := o.Address.Kernel()
	p := Problem{
		Kind:     texts.kind,
		Severity: texts.severity,
		Tenant:   address.Tenant,
		Title:    texts.title,
		Since:    time.UnixMilli(o.Since),
		Advice:   texts.advice,
	}
	switch o.Kind {
	case statuspb.Obstacle_KIND_RETRIES:
		p.Message = describeRetries(o)
	case statuspb.Obstacle_KIND_KEPT_HISTORY:
		p.Message = describeKeptHistory(o.KeptHistory)
	default:
		p.Message = fmt.Sprintf(texts.message, messages(o.Messages))
	}

	if address.Topic != "" {
		p.Name = metacache.QueueName(address)
		p.Object = cmp.Or(s.queueOrTopic(p.Tenant, p.Name), s.queueOrTopic(p.Tenant, address.Topic))
	}
	isRequeued := o.Retries.GetDeliveries() != 0 // a message that was rejected is gone already
	if isRequeued || o.Kind == statuspb.Obstacle_KIND_KEPT_HISTORY {
		p.Advice += s.setAsideAdvice(address)
	}
	if o.Kind == statuspb.Obstacle_KIND_OVER_LIMIT {
		p.Advice += overLimitAdvice(address)
	}
	if o.Omitted > 0 {
		p.Message += fmt.Sprintf(" The same holds for %s.", counted(o.Omitted, "other queue"))
	}

	p.Public = Text{p.Message, p.Advice}
	return p, true
}

// describeKeptHistory names the message that keeps history, and says why retention does not remove that history.
func describeKeptHistory(kept *statuspb.KeptHistory) string {
	cause := "Retention cannot rewrite their files at present: other queues share them, the disk lacks room, or a rewrite has failed."
	switch {
	case kept.GetCompacted():
		cause = "In a topic with key compaction, compaction and retention stop at such a message."
	case kept.GetUploaded():
		cause = "They are in the object store, where retention stops at such a message."
	}
	return fmt.Sprintf("The message at offset %d of partition %d is not acknowledged, and keeps about %s of acknowledged messages. %s",
		kept.GetOffset(), kept.GetPartition(), humanize.IBytes(uint64(kept.GetBytes())), cause)
}

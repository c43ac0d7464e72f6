package applications

import "slices"

// source is where an application gets its jobs.
type source int

const (
	quorumQueue source = iota
	celeryQueue
	exclusiveQueue
	persistentSession
	cleanSession
	sharedSubscription // declared as a quorum queue, which has a delivery limit
	kafkaTopic
)

func (s source) isDurable() bool { return s != exclusiveQueue && s != cleanSession }

func (s source) isMQTT() bool {
	return s == persistentSession || s == cleanSession || s == sharedSubscription
}

// publishing is how an application publishes its reports.
type publishing int

const (
	never publishing = iota
	unconfirmed
	confirmed
)

// application describes a program and what to expect of it.
type application struct {
	name    string // also of its queue, topic and consumer group
	command string // a file and its arguments
	jobs    source
	reports publishing
	isSTOMP bool
	isSlow  bool   // it takes a second for each job, and has a backlog when the event begins
	hasWill bool   // on each connection it prints CONNACK and retains "online" in status/NAME; its will is "offline"
	bridge  string // if set, it connects to a Mosquitto that has a bridge of this version
}

var applications = []application{
	{name: "spring", command: "SpringListener.java", jobs: quorumQueue},
	{name: "spring-direct", command: "SpringListener.java --spring.rabbitmq.listener.type=direct", jobs: quorumQueue},
	{name: "java", command: "RabbitWorker.java", jobs: quorumQueue, reports: confirmed},
	{name: "java-exclusive", command: "ExclusiveSubscriber.java", jobs: exclusiveQueue},
	{name: "pika", command: "pika_worker.py", jobs: quorumQueue, reports: unconfirmed},
	{name: "aio-pika", command: "aio_pika_worker.py", jobs: quorumQueue, reports: confirmed},
	{name: "celery", command: "celery_worker.py", jobs: celeryQueue},
	{name: "py-amqp", command: "py_amqp_worker.py", jobs: quorumQueue, reports: confirmed},
	{name: "amqp091-go", command: goWorker, jobs: quorumQueue, reports: unconfirmed},
	{name: "connection-manager", command: "connection_manager_worker.js", jobs: quorumQueue, reports: confirmed},
	{name: "rhea", command: "rhea_worker.js", jobs: quorumQueue, reports: confirmed},
	{name: "rhea-settled", command: "rhea_worker.js settled", jobs: quorumQueue, reports: unconfirmed},
	{name: "qpid-jms", command: "JmsWorker.java", jobs: quorumQueue, reports: confirmed},

	{name: "stomp-py", command: "stomp_worker.py", jobs: quorumQueue, reports: confirmed, isSTOMP: true},
	{name: "spring-relay", command: "SpringRelay.java", jobs: exclusiveQueue, reports: unconfirmed, isSTOMP: true},

	{name: "paho-311", command: "paho_device.py 4", jobs: persistentSession, reports: confirmed, hasWill: true},
	{name: "paho-5", command: "paho_device.py 5", jobs: persistentSession, reports: confirmed, hasWill: true},
	{name: "paho-worker", command: "paho_worker.py", jobs: persistentSession, reports: confirmed, isSlow: true},
	{name: "paho-shared", command: "paho_worker.py shared", jobs: sharedSubscription, reports: confirmed, isSlow: true},
	{name: "paho-java-311", command: "Paho3Service.java 1", jobs: persistentSession},
	{name: "paho-java-5", command: "Paho5Service.java 1", jobs: persistentSession},
	{name: "mqttjs-311", command: "mqttjs_device.js 4", jobs: cleanSession, reports: confirmed, hasWill: true},
	{name: "mqttjs-5", command: "mqttjs_device.js 5", jobs: cleanSession, reports: confirmed, hasWill: true},
	{name: "mosquitto-sub-311", command: "mosquitto_sub.sh 311", jobs: cleanSession},
	{name: "mosquitto-sub-5", command: "mosquitto_sub.sh 5", jobs: cleanSession},
	{name: "bridge-311", command: "paho_device.py 4", jobs: persistentSession, reports: confirmed, bridge: "mqttv311"},
	// The MQTT 5 bridge of Mosquitto 2.0 sets no session expiry, so its session ends with its connection.
	{name: "bridge-5", command: "paho_device.py 5", jobs: cleanSession, reports: confirmed, bridge: "mqttv50"},

	{name: "kafka-java", command: "KafkaWorker.java", jobs: kafkaTopic, reports: confirmed},
	{name: "librdkafka", command: "librdkafka_worker.py", jobs: kafkaTopic, reports: confirmed},
	{name: "kafkajs", command: "kafkajs_worker.js", jobs: kafkaTopic, reports: confirmed},
	{name: "platformatic", command: "platformatic_worker.js", jobs: kafkaTopic, reports: confirmed},
}

// excuse lets an application fail checks that it also fails on RabbitMQ or Kafka. A run on the peer verifies that.
type excuse struct {
	application string
	events      []string
	checks      []check
}

// excuses are listed in docs/reference/clients.md.
var excuses = []excuse{
	// It takes any failure of SaslAuthenticate for a wrong password, even a closed connection or a timeout.
	{application: "kafkajs", events: []string{"login-outage", "login-outage-with-restart"}, checks: []check{receivesAgain}},
}

func excusedChecks(event, application string) (checks []check) {
	for _, e := range excuses {
		if e.application == application && slices.Contains(e.events, event) {
			checks = append(checks, e.checks...)
		}
	}
	return checks
}

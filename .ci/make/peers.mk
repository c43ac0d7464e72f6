##@ Other clients and brokers

.PHONY: clients
clients: ## install the non-Go clients that the tests use (Debian packages, npm)
	sh integration/support/clients/install.sh

.PHONY: java test-java
java: # downloads and compiles what test-java needs
	sh integration/peers/java/install.sh kafka spring spring-amqp10 spring-stomp spring-stream

test-java: build java ## Kafka's Java client, tools, Streams and Connect, and Spring Boot; needs a JDK and Maven
	$(USE_BIN) $(GO_TEST) -timeout 30m -run '$(RUN)' ./integration/peers/java -java

DIFFERENTIAL = $(USE_BIN) $(GO_TEST) -timeout 2h ./integration/peers/differential -first $(or $(FIRST),1) -seeds $(or $(SEEDS),300)

.PHONY: test-differential
test-differential: build ## compare SEEDS (default 300) random sequences, from FIRST (1), with RabbitMQ 4.2, Kafka 4.4 and Mosquitto; PEER=rabbitmq, kafka or mosquitto selects one
ifeq ($(or $(PEER),mosquitto),mosquitto)
	$(MAKE) clients
	$(subst integration/peers/differential,integration/protocols/mqtt,$(DIFFERENTIAL)) -run MatchMosquitto -parallel 16
endif
ifeq ($(or $(PEER),rabbitmq),rabbitmq)
	rabbitmq=$$(sh integration/peers/differential/install.sh) && $(DIFFERENTIAL) -run MatchRabbitMQ -parallel 100 -rabbitmq "$$rabbitmq" && \
		$(subst integration/peers/differential,integration/protocols/amqp10,$(DIFFERENTIAL)) -run MatchRabbitMQ -parallel 16 -rabbitmq "$$rabbitmq" && \
		$(USE_BIN) $(GO_TEST) ./integration/protocols/stomp -run MatchRabbitMQ -rabbitmq "$$rabbitmq"
endif
ifeq ($(or $(PEER),kafka),kafka)
	kafka=$$(sh integration/peers/differential/kafka/install.sh) && $(DIFFERENTIAL) -run MatchKafka -parallel 16 -kafka "$$kafka"
endif

.PHONY: test-migration
test-migration: build ## migrate a running RabbitMQ 4.2 and 3.10, and Kafka 4.4 across a kill -9; PEER=rabbitmq or kafka selects one
ifneq ($(PEER),kafka)
	rabbitmq=$$(sh integration/peers/differential/install.sh) && rabbitmq3=$$(sh integration/peers/differential/install.sh 3.10.8) && \
		$(USE_BIN) $(GO_TEST) -v -timeout 20m \
		./integration/features/shovels -run 'TestMigration|TestOversized' -rabbitmq "$$rabbitmq" -rabbitmq3 "$$rabbitmq3"
endif
ifneq ($(PEER),rabbitmq)
	sh integration/peers/java/install.sh kafka
	kafka=$$(sh integration/peers/differential/kafka/install.sh) && $(USE_BIN) $(GO_TEST) -v -timeout 30m \
		./integration/features/migration -run '$(RUN)' -kafka "$$kafka"
endif

.PHONY: test-bridges
test-bridges: build clients ## take shovels to and from Mosquitto, RabbitMQ 4.2 and Kafka 4.4 through restarts, bad links and denials, and replace Apache Camel with a binding; RUN selects a broker, or Camel
ifneq ($(filter Camel,$(or $(RUN),Camel)),)
	sh integration/peers/java/install.sh camel
	$(USE_BIN) $(GO_TEST) -v -timeout 20m ./integration/operations/guides -run '^TestCamel' -camel
endif
ifneq ($(RUN),Camel)
	rabbitmq=$$(sh integration/peers/differential/install.sh) && kafka=$$(sh integration/peers/differential/kafka/install.sh) && \
		$(USE_BIN) $(GO_TEST) -v -timeout 30m ./integration/features/shovels -run '^TestBridgeSurvivesFaults$$/$(RUN)' \
		-large 1000000 -rabbitmq "$$rabbitmq" -kafka "$$kafka"
endif

.PHONY: test-amqp091
test-amqp091: build ## run amqp091-go's own integration tests against one node
	$(USE_BIN) $(GO_TEST) -timeout 0 -v -run AMQP091Suite ./integration/protocols/amqp -suite

.PHONY: test-amqp10
test-amqp10: build ## RabbitMQ's Go, Python and Java clients for AMQP 1.0, and Qpid JMS; needs ports 5672 and 15672, Python, a JDK and Maven
	sh integration/peers/java/install.sh amqp10
	$(USE_BIN) $(GO_TEST) -timeout 0 -v -run Suite ./integration/protocols/amqp10 -suite

.PHONY: test-kgo
test-kgo: build ## run franz-go's own client tests against one node; RUN selects tests
	$(USE_BIN) $(GO_TEST) -timeout 0 -v -run KgoSuite ./integration/protocols/kafka -suite -args -- -test.run '$(RUN)'

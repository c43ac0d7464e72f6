// Package objects has the handlers of the HTTP API for tenants and what they hold: queues, exchanges, topics, groups,
// policies, shovels, sessions and connections, their messages, and their definitions. Each resource has its own file.
//
// It exports the measurements and previews that the packages accounts and cluster add up.
package objects

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// AddOperations gives each operation of this package its handler.
func AddOperations(r *rest.Router[*request.Caller]) {
	// Metrics of single objects.
	request.HandleRaw(r, api.GetObjectMetrics, perObjectMetrics)

	// Definitions.
	request.HandleRaw(r, api.ExportDefinitions, exportDefinitions)
	request.HandleRaw(r, api.ImportDefinitions, importDefinitions)
	request.HandleRaw(r, api.PutDefinitions, importDefinitions)
	request.HandleRaw(r, api.DiffDefinitions, diffDefinitions)
	request.HandleRaw(r, api.ApplyDefinitions, applyDefinitions)
	rest.HandleList(r, api.ListGlobalParameters, listGlobalParameters)
	rest.Handle(r, api.GetGlobalParameter, request.NoSuchObject[api.NamePath])
	rest.Handle(r, api.PutGlobalParameter, request.Unsupported[api.NamePath]("global parameters"))
	rest.Handle(r, api.DeleteGlobalParameter, request.NoSuchObject[api.NamePath])

	// Tenants.
	rest.HandleList(r, api.ListVHosts, listVHosts)
	rest.Handle(r, api.GetVHost, getVHost)
	rest.Handle(r, api.PutVHost, putVHost)
	rest.HandleDiscard(r, api.DeleteVHost, previewDeleteVHost, deleteVHost)
	rest.HandleDiscard(r, api.DiscardDelayed, previewDiscardDelayed, discardDelayed)

	// Shovels and RabbitMQ's other runtime parameters.
	rest.HandleList(r, api.ListParameters, listParameters)
	rest.HandleList(r, api.ListShovelParameters, listShovelParameters)
	rest.Handle(r, api.GetShovelParameter, getShovelParameter)
	rest.Handle(r, api.PutShovelParameter, putShovelParameter)
	rest.HandleDiscard(r, api.DeleteShovelParameter, previewDeleteShovel, deleteShovel)
	rest.HandleList(r, api.ListOtherParameters, request.EmptyList[api.ComponentPath])
	rest.Handle(r, api.GetOtherParameter, request.NoSuchObject[api.ParameterPath])
	rest.Handle(r, api.PutOtherParameter, request.Unsupported[api.ParameterPath]("parameters other than shovels"))
	rest.Handle(r, api.DeleteOtherParameter, request.NoSuchObject[api.ParameterPath])
	rest.HandleList(r, api.ListShovels, listShovels)
	rest.Handle(r, api.GetShovel, getShovel)
	rest.HandleDiscard(r, api.DeleteShovel, previewDeleteShovel, deleteShovel)
	rest.Handle(r, api.RestartShovel, setShovelStopped(true, false))
	rest.Handle(r, api.StartShovel, setShovelStopped(false))
	rest.Handle(r, api.StopShovel, setShovelStopped(true))

	// Moves and redrives.
	rest.Handle(r, api.MoveMessages, moveMessages)
	rest.Handle(r, api.PreviewRedrive, previewRedrive)
	rest.Handle(r, api.Redrive, redrive)
	rest.Handle(r, api.ReplayMessages, replayMessages)

	// Topic routes.
	rest.HandleList(r, api.ListRoutes, listTopicRoutes)
	rest.Handle(r, api.GetRoute, getTopicRoute)
	rest.Handle(r, api.PutRoute, putTopicRoute)
	rest.HandleDiscard(r, api.DeleteRoute, previewDeleteRoute, deleteTopicRoute)

	// The migration from Kafka.
	rest.Handle(r, api.GetMigration, getMigration)
	rest.Handle(r, api.StartMigration, startMigration)
	rest.Handle(r, api.FinishMigration, finishMigration)
	rest.Handle(r, api.AbortMigration, abortMigration)

	// Exchanges and their logs.
	rest.HandleList(r, api.ListExchanges, listExchanges)
	rest.Handle(r, api.GetExchange, getExchange)
	rest.Handle(r, api.PutExchange, putExchange)
	rest.HandleDiscard(r, api.DeleteExchange, previewDeleteExchange, deleteExchange)
	rest.Handle(r, api.GetExchangeLog, getExchangeLog)
	rest.Handle(r, api.PutExchangeLog, putExchangeLog)
	rest.Handle(r, api.DeleteExchangeLog, deleteExchangeLog)

	// Testing where messages go.
	rest.Handle(r, api.TestRoute, testRoute)
	rest.Handle(r, api.ExplainTopicKey, explainTopicKey)

	// Bindings.
	rest.HandleList(r, api.ListBindings, listBindings)
	rest.HandleList(r, api.ListSourceBindings, listSource)
	rest.HandleList(r, api.ListDestinationBindings, listDestination)
	rest.HandleList(r, api.ListQueueBindings, listQueueBindings)
	rest.HandleList(r, api.ListTopicBindings, listTopicBindings)
	rest.HandleList(r, api.ListBindingsToQueue, listBetween(false))
	rest.Handle(r, api.BindQueue, postBinding(false))
	rest.Handle(r, api.GetBindingToQueue, getBinding(false))
	rest.Handle(r, api.UnbindQueue, deleteBinding(false))
	rest.HandleList(r, api.ListBindingsToExchange, listBetween(true))
	rest.Handle(r, api.BindExchange, postBinding(true))
	rest.Handle(r, api.GetBindingToExchange, getBinding(true))
	rest.Handle(r, api.UnbindExchange, deleteBinding(true))

	// Queues.
	rest.HandleList(r, api.ListQueues, listQueues)
	rest.HandleList(r, api.ListQueuesDetailed, listQueuesDetailed)
	rest.Handle(r, api.GetQueue, getQueue)
	rest.Handle(r, api.PutQueue, putQueue)
	rest.HandleDiscard(r, api.DeleteQueue, previewDeleteQueue, deleteQueue)
	rest.HandleDiscard(r, api.PurgeQueue, previewPurge, purgeQueue)
	rest.Handle(r, api.PreviewQueueDeletion, previewQueueDeletion)
	rest.Handle(r, api.RetryQueue, retryQueue)
	rest.Handle(r, api.PauseQueue, pauseQueue(true))
	rest.Handle(r, api.ResumeQueue, pauseQueue(false))
	rest.Handle(r, api.GetQueueHistory, getQueueHistory)

	// Policies.
	rest.HandleList(r, api.ListPolicies, listPolicies(false))
	rest.Handle(r, api.GetPolicy, getPolicy(false))
	rest.Handle(r, api.PutPolicy, putPolicy(false))
	rest.Handle(r, api.MatchPolicy, matchPolicy(false))
	rest.Handle(r, api.DeletePolicy, deletePolicy(false))
	rest.HandleList(r, api.ListOperatorPolicies, listPolicies(true))
	rest.Handle(r, api.GetOperatorPolicy, getPolicy(true))
	rest.Handle(r, api.PutOperatorPolicy, putPolicy(true))
	rest.Handle(r, api.MatchOperatorPolicy, matchPolicy(true))
	rest.Handle(r, api.DeleteOperatorPolicy, deletePolicy(true))

	// Topics.
	rest.HandleList(r, api.ListTopics, listTopics)
	rest.Handle(r, api.GetTopic, getTopic)
	rest.Handle(r, api.PutTopic, putTopic)
	rest.HandleDiscard(r, api.DeleteTopic, previewDeleteTopic, deleteTopic)
	rest.Handle(r, api.GetTopicConfig, getTopicConfig)
	rest.Handle(r, api.PutTopicConfig, putTopicConfig)
	rest.Handle(r, api.ReceiveMQTT, receiveMQTT)
	rest.Handle(r, api.GetSettled, getSettled)
	rest.HandleDiscard(r, api.DeleteSettled, previewDeleteSettled, deleteSettled)

	// Share groups and consumer groups.
	rest.HandleList(r, api.ListGroups, listGroups)
	rest.Handle(r, api.GetGroup, getGroup)
	rest.HandleDiscard(r, api.DeleteGroup, previewDeleteGroup, deleteGroup)
	rest.HandleDiscard(r, api.RewindGroup, previewRewind, rewindGroup)
	rest.HandleList(r, api.ListKafkaGroups, listKafkaGroups)
	rest.Handle(r, api.GetKafkaGroup, getKafkaGroupDetails)

	// Kafka transactions.
	rest.HandleList(r, api.ListTransactions, listTransactions)
	rest.Handle(r, api.GetTransaction, getTransaction)
	rest.HandleDiscard(r, api.AbortTransaction, previewAbort, abortTransaction)

	// Publishing and getting messages.
	rest.Handle(r, api.Publish, publishRaw)
	rest.Handle(r, api.PublishToExchange, publishJSON)
	request.HandleRaw(r, api.GetMessages, getMessages)

	// Reading logs without consuming.
	rest.Handle(r, api.GetLog, getLog)
	request.HandleRaw(r, api.BrowseMessages, browseMessages)
	request.HandleRaw(r, api.SearchMessages, searchMessages)
	rest.Handle(r, api.GetMessageStates, getMessageStates)
	request.HandleRaw(r, api.FindMessages, findMessages)

	// MQTT sessions, topics and retained messages.
	request.HandleRaw(r, api.ListMQTTSessions, listMQTTSessions)
	rest.Handle(r, api.GetMQTTSession, getMQTTSession)
	rest.HandleDiscard(r, api.DeleteMQTTSession, previewDeleteSession, deleteMQTTSession)
	request.HandleRaw(r, api.WatchTopics, watchTopics)
	rest.Handle(r, api.ListRetainedTopics, listRetainedTopics)
	request.HandleRaw(r, api.ListRetained, listRetained)
	rest.HandleDiscard(r, api.DeleteMatchingRetained, previewDeleteMatchingRetained, deleteMatchingRetained)
	rest.HandleDiscard(r, api.DeleteRetained, previewDeleteRetained, deleteRetained)
	rest.HandleList(r, api.ListLinks, listLinks)
	rest.Handle(r, api.DeleteLink, deleteLink)

	// Connections, channels and consumers.
	rest.HandleList(r, api.ListConnections, listConnections)
	rest.HandleList(r, api.ListVHostConnections, vhostConnections)
	rest.HandleList(r, api.ListUserConnections, userConnections)
	rest.Handle(r, api.CloseUserConnections, deleteUserConnections)
	rest.Handle(r, api.GetConnection, getConnection)
	rest.Handle(r, api.CloseConnection, deleteConnection)
	rest.HandleList(r, api.ListChannels, listChannels)
	rest.HandleList(r, api.ListVHostChannels, vhostChannels)
	rest.HandleList(r, api.ListConnectionChannels, channelsOfConnection)
	rest.Handle(r, api.GetChannel, getChannel)
	rest.HandleList(r, api.ListConsumers, listConsumers)

	// Diagnosing clients.
	rest.Handle(r, api.ListClientEvents, listClientEvents)
	rest.Handle(r, api.StartTrace, postTrace)
	rest.Handle(r, api.ReadTrace, getTrace)
	rest.Handle(r, api.StopTrace, deleteTrace)
}

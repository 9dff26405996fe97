//! Tests with generated gRPC stubs and their default settings: no `until`, no request ids, and replies of at
//! most 4 MiB.

use crate::cluster::{Cluster, metric, problem, put, single};
use bytes::Bytes;
use merganser_proto::metadata;
use merganser_proto::v1::kv_client::KvClient;
use merganser_proto::v1::problem::{Detail, Effect, Retry};
use merganser_proto::v1::{
    ApplyRequest, BatchGetRequest, GetRequest, NowRequest, PipelineRequest, QueryRequest, Want, get_outcome,
    pipeline_reply, pipeline_request, sibling,
};
use prost::Message;
use tonic::codec::CompressionEncoding;
use tonic::codegen::http;
use tonic::{Code, Request};
use tonic_reflection::pb::v1alpha::ServerReflectionRequest;
use tonic_reflection::pb::v1alpha::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1alpha::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1alpha::server_reflection_response::MessageResponse;

fn get(key: &[u8]) -> GetRequest {
    GetRequest { keyspace: "k".into(), key: key.to_vec().into(), ..Default::default() }
}

fn pipelined(id: u64, get: GetRequest) -> PipelineRequest {
    PipelineRequest { id, request: Some(pipeline_request::Request::Get(get)), ..Default::default() }
}

#[tokio::test]
async fn a_refusal_that_quotes_a_long_request_arrives_typed_and_with_plain_trailers() {
    let cluster = single("lww").await;
    let mut kv = KvClient::new(cluster.channel(0).await);
    let long = GetRequest { keyspace: "\u{1}".repeat(1 << 20), ..get(b"a") };
    let status = kv.get(long.clone()).await.unwrap_err();
    assert_eq!(status.code(), Code::NotFound);
    assert_eq!((problem(&status).effect(), problem(&status).retry()), (Effect::None, Retry::No));
    let trailers = [metadata::PROBLEM, metadata::EFFECT, metadata::RETRY];
    assert_eq!(trailers.map(|name| status.metadata().get(name).unwrap()), ["unknown_keyspace", "none", "no"]);

    let mut replies = kv.pipeline(tokio_stream::once(pipelined(1, long))).await.unwrap().into_inner();
    let outcome = replies.message().await.unwrap().unwrap().outcome;
    assert!(
        matches!(outcome, Some(pipeline_reply::Outcome::Problem(it)) if it.code == Code::NotFound as u32)
    );
}

#[tokio::test]
async fn a_batch_reply_fits_in_4_mib_unless_the_call_asks_for_more() {
    let cluster = single("lww").await;
    let mut kv = cluster.kv(0).await;
    kv.put(put(b"large", vec![7; 1 << 20])).await.unwrap();
    kv.put(put(b"small", "v")).await.unwrap();
    let batch = BatchGetRequest { items: [vec![get(b"large"); 5], vec![get(b"small")]].concat() };
    let answered = async |kv: &mut KvClient<_>, call| {
        let items = kv.batch_get(call).await.unwrap().into_inner().items;
        let is_answered = |outcome| match outcome {
            Some(get_outcome::Outcome::Problem(it)) => {
                assert!(matches!(it.detail, Some(Detail::TooLarge(it)) if it.what == "reply"));
                false
            }
            outcome => outcome.is_some(),
        };
        items.into_iter().map(|item| is_answered(item.outcome)).collect::<Vec<_>>()
    };
    let mut plain = KvClient::new(cluster.channel(0).await);
    assert_eq!(
        answered(&mut plain, Request::new(batch.clone())).await,
        [true, true, true, false, false, true]
    );
    let asking_for = |bytes: &str| {
        let mut call = Request::new(batch.clone());
        call.metadata_mut().insert(metadata::MAX_REPLY_BYTES, bytes.parse().unwrap());
        call
    };
    assert_eq!(answered(&mut kv, asking_for("8000000")).await, [true; 6]);
    assert_eq!(kv.batch_get(asking_for("8 MB")).await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_reply_that_fits_only_without_its_envelope_does_not_end_a_pipeline() {
    let cluster = single("siblings").await;
    let mut kv = KvClient::new(cluster.channel(0).await);
    // Two keys with four siblings each. The size of the first reply determines the padding of the second.
    let mut last_bytes = 1_000_000;
    for key in [b"a", b"b"] {
        for (byte, bytes) in (0..).zip([1 << 20, 1 << 20, 1 << 20, last_bytes]) {
            kv.put(put(key, vec![byte; bytes])).await.unwrap();
        }
        last_bytes +=
            (4 << 20) - 8 - kv.get(get(key)).await.unwrap().into_inner().encoded_len().min((4 << 20) - 8);
    }
    assert!(kv.get(get(b"b")).await.unwrap().into_inner().encoded_len() > (4 << 20) - 16);
    let requests = tokio_stream::once(pipelined(u64::MAX, get(b"b")));
    let outcome = kv.pipeline(requests).await.unwrap().into_inner().message().await.unwrap().unwrap().outcome;
    assert!(
        matches!(outcome, Some(pipeline_reply::Outcome::Problem(it)) if it.code == Code::OutOfRange as u32)
    );
}

/// tonic packs small messages into large frames. Other libraries send a frame for each, as this test does.
#[tokio::test]
#[ignore = "long: fills a pipeline"]
async fn a_client_that_writes_far_ahead_on_a_pipeline_is_held_back_and_keeps_its_connection() {
    const REQUESTS: usize = 30_000;
    let cluster = single("lww").await;
    let socket = tokio::net::TcpStream::connect(&cluster.members[0].client_address).await.unwrap();
    // With no window for replies, the node soon stops reading requests.
    let mut builder = h2::client::Builder::new();
    let (mut client, connection) =
        builder.initial_window_size(0).handshake::<_, Bytes>(socket).await.unwrap();
    let mut connection = Box::pin(connection);
    let head = http::Request::post("http://node/merganser.v1.Kv/Pipeline")
        .header("content-type", "application/grpc");
    let (response, mut requests) = client.send_request(head.body(()).unwrap(), false).unwrap();
    let message = pipelined(1, get(b"a")).encode_to_vec();
    let frame = Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat());
    let mut pings = connection.ping_pong().unwrap();
    let write_ahead = async {
        for _ in 0..REQUESTS {
            requests.reserve_capacity(frame.len());
            while requests.capacity() < frame.len() {
                std::future::poll_fn(|cx| requests.poll_capacity(cx)).await.unwrap().unwrap();
            }
            requests.send_data(frame.clone(), false).unwrap();
            tokio::task::yield_now().await;
        }
        requests.send_data(Bytes::new(), true).unwrap();
        // The ping's reply proves that the node has received all earlier frames.
        pings.ping(h2::Ping::opaque()).await.unwrap();
    };
    tokio::select! {
        ended = &mut connection => panic!("the connection ended: {ended:?}"),
        () = write_ahead => {}
    }

    connection.set_initial_window_size(1 << 20).unwrap();
    tokio::spawn(connection);
    let (mut body, mut received) = (response.await.unwrap().into_body(), Vec::new());
    while let Some(data) = body.data().await {
        let data = data.unwrap();
        body.flow_control().release_capacity(data.len()).unwrap();
        received.extend_from_slice(&data);
    }
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "0");
    let (mut rest, mut replies) = (&received[..], 0);
    while let Some(([_, length @ ..], messages)) = rest.split_first_chunk::<5>() {
        (rest, replies) = (&messages[u32::from_be_bytes(*length) as usize..], replies + 1);
    }
    assert_eq!(replies, REQUESTS);
}

#[tokio::test]
#[ignore = "long: compiles plugins on new nodes"]
async fn a_counter_stays_small_without_request_ids_and_random_ids_are_warned_of() {
    let cluster = single("lattice:pn-counter").await;
    let mut kv = cluster.kv(0).await;
    let increment = |request_id: &[u8]| ApplyRequest {
        keyspace: "k".into(),
        key: "hits".into(),
        op: "+1".into(),
        request_id: request_id.to_vec().into(),
        ..Default::default()
    };
    for _ in 0..200 {
        assert!(!kv.apply(increment(b"")).await.unwrap().metadata().contains_key(metadata::WARNING));
    }
    let state =
        kv.get(GetRequest { want: Want::Siblings.into(), ..get(b"hits") }).await.unwrap().into_inner();
    let Some(sibling::Content::Value(state)) = &state.siblings[0].content else { panic!("{state:?}") };
    assert!(state.len() < 100, "{} bytes", state.len());

    for (id, is_random) in [(0x9e37_79b9_7f4a_7c15_0000_0000_0000_0001, false), (u128::MAX / 3, true)] {
        for _attempt in 0..2 {
            let reply = kv.apply(increment(&id.to_be_bytes())).await.unwrap();
            assert_eq!(reply.metadata().contains_key(metadata::WARNING), is_random);
        }
    }
    assert_eq!(metric(&cluster.status(0).await, "requests_random_id"), 2.0);
    let query = QueryRequest { keyspace: "k".into(), key: "hits".into(), ..Default::default() };
    assert_eq!(kv.query(query).await.unwrap().into_inner().result, "202");
}

#[tokio::test]
async fn gzip_requests_are_taken_and_held_to_the_limit_of_their_plain_size() {
    let cluster = single("lww").await;
    let mut kv = cluster.kv(0).await.send_compressed(CompressionEncoding::Gzip);
    kv.put(put(b"a", vec![7; 1 << 20])).await.unwrap();
    let read = kv.get(get(b"a")).await.unwrap().into_inner();
    assert_eq!(read.siblings[0].content, Some(sibling::Content::Value(vec![7; 1 << 20].into())));
    let status = kv.put(put(b"a", vec![7; 3 << 20])).await.unwrap_err();
    assert!(matches!(problem(&status).detail, Some(Detail::TooLarge(it)) if it.limit_bytes == 2_176 << 10));
}

#[tokio::test]
async fn a_unary_call_with_two_messages_has_no_effect() {
    let cluster = single("lww").await;
    // A compressed put goes through tonic, and a plain one does not.
    let plain = tonic::client::Grpc::new(cluster.channel(0).await);
    for mut grpc in [plain.clone().send_compressed(CompressionEncoding::Gzip), plain] {
        let puts = Request::new(tokio_stream::iter([put(b"a", "one"), put(b"a", "two")]));
        let path = http::uri::PathAndQuery::from_static("/merganser.v1.Kv/Put");
        let codec = tonic_prost::ProstCodec::<_, merganser_proto::v1::WriteReply>::default();
        grpc.ready().await.unwrap();
        let status = grpc.client_streaming(puts, path, codec).await.unwrap_err();
        assert!(status.code() == Code::Internal && status.message().contains("one message"), "{status:?}");
    }
    assert_eq!(cluster.kv(0).await.get(get(b"a")).await.unwrap().into_inner().siblings, []);
}

#[tokio::test]
async fn older_reflection_clients_and_javascript_are_understood() {
    let cluster = Cluster::start(1);
    let list = Some(MessageRequest::ListServices(String::new()));
    let request = tokio_stream::once(ServerReflectionRequest { message_request: list, ..Default::default() });
    let mut reflection = ServerReflectionClient::new(cluster.channel(0).await);
    let mut replies = reflection.server_reflection_info(request).await.unwrap().into_inner();
    let listed = replies.message().await.unwrap().unwrap().message_response;
    let Some(MessageResponse::ListServicesResponse(listed)) = listed else { panic!("{listed:?}") };
    assert!(listed.service.iter().any(|service| service.name == "merganser.v1.Kv"));

    let now = cluster.kv(0).await.now(NowRequest {}).await.unwrap().into_inner();
    assert!(now.moment.unwrap().session < 1 << 53);
}

#[test]
fn every_public_proto_file_names_its_go_and_java_packages() {
    let files = prost_types::FileDescriptorSet::decode(merganser_proto::DESCRIPTORS).unwrap().file;
    for file in files.iter().filter(|file| file.package() == "merganser.v1") {
        let options = file.options.clone().unwrap_or_default();
        let packages = (options.go_package(), options.java_package());
        assert_eq!(packages, ("merganser/v1;merganserv1", "merganser.v1"), "{}", file.name());
    }
}

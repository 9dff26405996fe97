import { connect } from "merganser";
import { YWebsocketAdapter } from "merganser/y-websocket";
import { listen, rightsOf } from "./common.js";

const db = await connect(process.argv[2]);
const rooms = new YWebsocketAdapter({ documents: db.keyspace("yjs"), relay: db.keyspace("relay"), templates: [] });
listen((socket, request) => rooms.connect(socket, request, rightsOf(request.headers.cookie)));

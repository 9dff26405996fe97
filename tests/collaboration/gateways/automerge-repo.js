import { connect } from "merganser";
import { AutomergeRepoAdapter } from "merganser/automerge-repo";
import { listen, rightsOf } from "./common.js";

const db = await connect(process.argv[2]);
const rooms = new AutomergeRepoAdapter({ documents: db.keyspace("automerge"), relay: db.keyspace("relay") });
listen((socket, request) => rooms.connect(socket, rightsOf(request.headers.cookie)));

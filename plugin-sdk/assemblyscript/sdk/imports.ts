// @ts-nocheck: TypeScript allows no decorators on functions.

@external("merganser:plugin/log@1.0.0", "write")
export declare function writeLog(level: i32, text: usize, length: i32): void;

// Binaryen's Asyncify pass replaces these two imports with functions of the module.

@external("asyncify", "start_unwind")
export declare function startUnwind(stack: usize): void;

@external("asyncify", "stop_unwind")
export declare function stopUnwind(): void;

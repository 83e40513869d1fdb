//! Evaluates HCL expressions as HCL's specification defines them. Variables are evaluated when first needed, and files
//! can define functions.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use hcl::{
    Expression, Template,
    expr::{
        BinaryOp, BinaryOperator, ForExpr, FuncCall, ObjectKey, Operation, Traversal, TraversalOperator, UnaryOperator,
    },
    template::{Directive, Element, Strip},
};
use indexmap::IndexMap;
use serde_json::{Map, Value};

use super::functions;

/// A value, or the reason why an expression cannot be evaluated.
pub type EvalResult<T = Value> = Result<T, String>;

/// Maximum depth of function calls, which stops endless recursion.
const MAX_CALL_DEPTH: u32 = 100;

/// A function defined in the file.
#[derive(Debug, Clone)]
pub struct BakeFunction {
    pub params: Vec<String>,
    /// The parameter that receives all remaining arguments as a list.
    pub variadic: Option<String>,
    pub result: Expression,
}

/// A variable of the file.
#[derive(Debug, Clone)]
pub enum BakeVariable {
    /// An expression that has not been evaluated yet.
    Written(Expression),
    /// The value of a variable that has been evaluated.
    Known(Value),
}

/// The variables and functions that expressions can refer to.
#[derive(Debug, Default)]
pub struct EvalScope {
    pub variables: IndexMap<String, BakeVariable>,
    pub functions: IndexMap<String, BakeFunction>,
    known: RefCell<BTreeMap<String, Value>>,
    /// Variables that are being evaluated.
    open: RefCell<Vec<String>>,
    depth: Cell<u32>,
}

/// Names that are defined only in a part of an expression.
pub type LocalBindings = BTreeMap<String, Value>;

impl EvalScope {
    pub fn new(variables: IndexMap<String, BakeVariable>, functions: IndexMap<String, BakeFunction>) -> Self {
        Self { variables, functions, ..Self::default() }
    }

    pub fn variable(&self, name: &str) -> EvalResult {
        if let Some(value) = self.known.borrow().get(name) {
            return Ok(value.clone());
        }
        let value = match self.variables.get(name) {
            Some(BakeVariable::Known(value)) => value.clone(),
            Some(BakeVariable::Written(expression)) => {
                if self.open.borrow().iter().any(|open| open == name) {
                    return Err(format!("the variable {name} depends on itself: {}", self.open.borrow().join(" → ")));
                }
                self.open.borrow_mut().push(name.to_owned());
                let value = self.value(expression, &LocalBindings::new());
                self.open.borrow_mut().pop();
                value?
            }
            None => {
                let near = hoist_toolbox::suggest::nearest(name, self.variables.keys().map(String::as_str));
                let hint = near.first().map(|near| format!("; did you mean {near}?")).unwrap_or_default();
                return Err(format!("unknown variable {name:?}{hint}"));
            }
        };
        self.known.borrow_mut().insert(name.to_owned(), value.clone());
        Ok(value)
    }

    /// Evaluates an expression.
    pub fn value(&self, expression: &Expression, locals: &LocalBindings) -> EvalResult {
        Ok(match expression {
            Expression::Null => Value::Null,
            Expression::Bool(value) => Value::Bool(*value),
            Expression::Number(number) => functions::number(number.as_f64().unwrap_or_default()),
            Expression::String(text) => Value::String(text.clone()),
            Expression::Array(items) => {
                Value::Array(items.iter().map(|item| self.value(item, locals)).collect::<EvalResult<_>>()?)
            }
            Expression::Object(object) => {
                let mut map = Map::new();
                for (key, value) in object.iter() {
                    let key = match key {
                        ObjectKey::Identifier(name) => name.to_string(),
                        ObjectKey::Expression(key) => text(&self.value(key, locals)?)?,
                        other => return Err(format!("the object key {other} is not supported")),
                    };
                    map.insert(key, self.value(value, locals)?);
                }
                Value::Object(map)
            }
            Expression::TemplateExpr(template) => {
                let template = Template::from_expr(template).map_err(|error| error.to_string())?;
                self.template(&template, locals)?
            }
            Expression::Variable(name) => match locals.get(name.as_str()) {
                Some(value) => value.clone(),
                None => self.variable(name.as_str())?,
            },
            Expression::Traversal(traversal) => self.traversal(traversal, locals)?,
            Expression::FuncCall(call) => self.call(call, locals)?,
            Expression::Parenthesis(inner) => self.value(inner, locals)?,
            Expression::Conditional(conditional) => {
                let chosen = match to_bool(&self.value(&conditional.cond_expr, locals)?)? {
                    true => &conditional.true_expr,
                    false => &conditional.false_expr,
                };
                self.value(chosen, locals)?
            }
            Expression::Operation(operation) => self.operation(operation, locals)?,
            Expression::ForExpr(each) => self.each(each, locals)?,
            other => return Err(format!("the expression {other} is not supported")),
        })
    }

    /// Evaluates a template: to the value of its expression if it consists of just one, otherwise to a string.
    pub fn template(&self, template: &Template, locals: &LocalBindings) -> EvalResult {
        if let [Element::Interpolation(alone)] = template.elements() {
            return self.value(&alone.expr, locals);
        }
        let mut out = String::new();
        self.fill(&mut out, template, locals, (Strip::None, Strip::None))?;
        Ok(Value::String(out))
    }

    fn fill(
        &self,
        out: &mut String,
        template: &Template,
        locals: &LocalBindings,
        around: (Strip, Strip),
    ) -> EvalResult<()> {
        let elements = template.elements();
        for (at, element) in elements.iter().enumerate() {
            match element {
                Element::Literal(literal) => {
                    let before = at.checked_sub(1).map_or(around.0, |at| strip(&elements[at]));
                    let after = elements.get(at + 1).map_or(around.1, strip);
                    let mut literal = literal.as_str();
                    if before.strip_end() {
                        literal = literal.trim_start_matches([' ', '\t']);
                        literal = literal.strip_prefix("\r\n").or(literal.strip_prefix('\n')).unwrap_or(literal);
                    }
                    if after.strip_start() {
                        literal = literal.trim_end_matches([' ', '\t']);
                        literal = literal.strip_suffix("\r\n").or(literal.strip_suffix('\n')).unwrap_or(literal);
                    }
                    out.push_str(literal);
                }
                Element::Interpolation(part) => out.push_str(&text(&self.value(&part.expr, locals)?)?),
                Element::Directive(directive) => match directive.as_ref() {
                    Directive::If(part) => {
                        if to_bool(&self.value(&part.cond_expr, locals)?)? {
                            let end = if part.false_template.is_some() { part.else_strip } else { part.endif_strip };
                            self.fill(out, &part.true_template, locals, (part.if_strip, end))?;
                        } else if let Some(template) = &part.false_template {
                            self.fill(out, template, locals, (part.else_strip, part.endif_strip))?;
                        }
                    }
                    Directive::For(part) => {
                        let collection = self.value(&part.collection_expr, locals)?;
                        for (key, value) in items(&collection)? {
                            let mut locals = locals.clone();
                            locals.extend(part.key_var.as_ref().map(|name| (name.to_string(), key)));
                            locals.insert(part.value_var.to_string(), value);
                            self.fill(out, &part.template, &locals, (part.for_strip, part.endfor_strip))?;
                        }
                    }
                },
            }
        }
        Ok(())
    }

    fn traversal(&self, traversal: &Traversal, locals: &LocalBindings) -> EvalResult {
        let start = self.value(&traversal.expr, locals)?;
        self.follow(start, &traversal.operators, locals)
    }

    fn follow(&self, value: Value, operators: &[TraversalOperator], locals: &LocalBindings) -> EvalResult {
        let Some((operator, rest)) = operators.split_first() else { return Ok(value) };
        match operator {
            TraversalOperator::AttrSplat | TraversalOperator::FullSplat => {
                let all = match value {
                    Value::Array(items) => items,
                    Value::Null => Vec::new(),
                    one => vec![one],
                };
                let each = all.into_iter().map(|item| self.follow(item, rest, locals));
                Ok(Value::Array(each.collect::<EvalResult<_>>()?))
            }
            TraversalOperator::GetAttr(name) => self.follow(index(&value, &Value::from(name.as_str()))?, rest, locals),
            TraversalOperator::Index(key) => {
                let key = self.value(key, locals)?;
                self.follow(index(&value, &key)?, rest, locals)
            }
            TraversalOperator::LegacyIndex(key) => self.follow(index(&value, &Value::from(*key))?, rest, locals),
        }
    }

    fn call(&self, call: &FuncCall, locals: &LocalBindings) -> EvalResult {
        let name = call.name.name.as_str();
        if call.name.is_namespaced() {
            return Err(format!("functions with a namespace ({}) are not supported", call.name));
        }
        // `try` and `can` handle expressions that cannot be evaluated.
        if name == "try" {
            let mut last = "try requires an argument".to_owned();
            for argument in &call.args {
                match self.value(argument, locals) {
                    Ok(value) => return Ok(value),
                    Err(error) => last = error,
                }
            }
            return Err(last);
        }
        if name == "can" {
            let works = call.args.first().is_some_and(|argument| self.value(argument, locals).is_ok());
            return Ok(Value::Bool(works));
        }
        let mut arguments =
            call.args.iter().map(|argument| self.value(argument, locals)).collect::<EvalResult<Vec<_>>>()?;
        if call.expand_final {
            match arguments.pop() {
                Some(Value::Array(items)) => arguments.extend(items),
                _ => return Err(format!("{name}: the argument expanded with ... is not a list")),
            }
        }
        let Some(function) = self.functions.get(name) else {
            return functions::call(name, &arguments).map_err(|error| format!("{name}: {error}"));
        };
        let given = arguments.len();
        if given < function.params.len() || (given > function.params.len() && function.variadic.is_none()) {
            return Err(format!("{name} expects {} arguments, but got {given}", function.params.len()));
        }
        let rest = arguments.split_off(function.params.len());
        let mut inside: LocalBindings = function.params.iter().cloned().zip(arguments).collect();
        inside.extend(function.variadic.clone().map(|name| (name, Value::Array(rest))));
        if self.depth.get() >= MAX_CALL_DEPTH {
            return Err(format!("{name} calls itself endlessly"));
        }
        self.depth.set(self.depth.get() + 1);
        let value = self.value(&function.result, &inside);
        self.depth.set(self.depth.get() - 1);
        // Name the function only once, however deep the recursion.
        value.map_err(|error| if error.starts_with(name) { error } else { format!("{name}: {error}") })
    }

    fn operation(&self, operation: &Operation, locals: &LocalBindings) -> EvalResult {
        let BinaryOp { lhs_expr, operator, rhs_expr } = match operation {
            Operation::Unary(unary) => {
                let value = self.value(&unary.expr, locals)?;
                return Ok(match unary.operator {
                    UnaryOperator::Not => Value::Bool(!to_bool(&value)?),
                    UnaryOperator::Neg => functions::number(-functions::float(&value)?),
                });
            }
            Operation::Binary(binary) => binary,
        };
        let left = self.value(lhs_expr, locals)?;
        // HCL always evaluates both sides.
        let right = self.value(rhs_expr, locals)?;
        let numbers = || Ok::<_, String>((functions::float(&left)?, functions::float(&right)?));
        Ok(match operator {
            BinaryOperator::Eq => Value::Bool(functions::equal(&left, &right)),
            BinaryOperator::NotEq => Value::Bool(!functions::equal(&left, &right)),
            BinaryOperator::And => Value::Bool(to_bool(&left)? && to_bool(&right)?),
            BinaryOperator::Or => Value::Bool(to_bool(&left)? || to_bool(&right)?),
            BinaryOperator::LessEq => numbers().map(|(a, b)| Value::Bool(a <= b))?,
            BinaryOperator::GreaterEq => numbers().map(|(a, b)| Value::Bool(a >= b))?,
            BinaryOperator::Less => numbers().map(|(a, b)| Value::Bool(a < b))?,
            BinaryOperator::Greater => numbers().map(|(a, b)| Value::Bool(a > b))?,
            BinaryOperator::Plus => numbers().map(|(a, b)| functions::number(a + b))?,
            BinaryOperator::Minus => numbers().map(|(a, b)| functions::number(a - b))?,
            BinaryOperator::Mul => numbers().map(|(a, b)| functions::number(a * b))?,
            BinaryOperator::Div | BinaryOperator::Mod => {
                let (a, b) = numbers()?;
                if b == 0.0 {
                    return Err("division by zero".into());
                }
                functions::number(if *operator == BinaryOperator::Div { a / b } else { a % b })
            }
        })
    }

    fn each(&self, each: &ForExpr, locals: &LocalBindings) -> EvalResult {
        let collection = self.value(&each.collection_expr, locals)?;
        let (mut list, mut map) = (Vec::new(), Map::new());
        for (key, value) in items(&collection)? {
            let mut locals = locals.clone();
            locals.extend(each.key_var.as_ref().map(|name| (name.to_string(), key)));
            locals.insert(each.value_var.to_string(), value);
            if let Some(condition) = &each.cond_expr
                && !to_bool(&self.value(condition, &locals)?)?
            {
                continue;
            }
            let value = self.value(&each.value_expr, &locals)?;
            let Some(key) = &each.key_expr else {
                list.push(value);
                continue;
            };
            let key = text(&self.value(key, &locals)?)?;
            if each.grouping {
                if let Value::Array(group) = map.entry(key).or_insert_with(|| Value::Array(Vec::new())) {
                    group.push(value);
                }
            } else if map.insert(key.clone(), value).is_some() {
                return Err(format!("two items have the key {key:?}"));
            }
        }
        Ok(if each.key_expr.is_some() { Value::Object(map) } else { Value::Array(list) })
    }
}

fn strip(element: &Element) -> Strip {
    match element {
        Element::Literal(_) => Strip::None,
        Element::Interpolation(part) => part.strip,
        Element::Directive(directive) => {
            let (start, end) = match directive.as_ref() {
                Directive::If(part) => (part.if_strip, part.endif_strip),
                Directive::For(part) => (part.for_strip, part.endfor_strip),
            };
            Strip::from((start.strip_start(), end.strip_end()))
        }
    }
}

/// Returns the keys and values of a list or an object.
pub fn items(collection: &Value) -> EvalResult<Vec<(Value, Value)>> {
    match collection {
        Value::Array(items) => Ok(items.iter().enumerate().map(|(at, item)| (Value::from(at), item.clone())).collect()),
        Value::Object(map) => Ok(map.iter().map(|(key, value)| (Value::from(key.as_str()), value.clone())).collect()),
        other => Err(format!("{} is neither a list nor an object", describe_value(other))),
    }
}

/// Returns an item by its key or index.
pub fn index(value: &Value, key: &Value) -> EvalResult {
    let found = match value {
        Value::Array(items) => {
            let at = functions::float(key)?;
            if at.fract() == 0.0 && at >= 0.0 { items.get(at as usize) } else { None }
        }
        Value::Object(map) => map.get(&text(key)?),
        other => return Err(format!("{} has no elements", describe_value(other))),
    };
    found.cloned().ok_or_else(|| format!("{} has no element {}", describe_value(value), describe_value(key)))
}

/// Converts a value to a string.
pub fn text(value: &Value) -> EvalResult<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(value) => Ok(value.to_string()),
        other => Err(format!("{} is not a string", describe_value(other))),
    }
}

/// Converts a value to a boolean.
pub fn to_bool(value: &Value) -> EvalResult<bool> {
    match value {
        Value::Bool(value) => Ok(*value),
        Value::String(text) if text == "true" => Ok(true),
        Value::String(text) if text == "false" => Ok(false),
        other => Err(format!("{} is neither true nor false", describe_value(other))),
    }
}

/// Formats a value for a message, truncated if it is long.
pub fn describe_value(value: &Value) -> String {
    let whole = value.to_string();
    match whole.char_indices().nth(60) {
        Some((end, _)) => format!("{}…", &whole[..end]),
        None => whole,
    }
}

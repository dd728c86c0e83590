//! Put/GetBucketNotificationConfiguration.

use holdfast_engine_api::settings::NOTIFICATION;
use holdfast_notify::{
    rules::{EventFilter, NotificationRule, RuleElement, is_event_name},
    settings::TargetName,
};
use holdfast_types::limits::KEY_BYTES_MAX;
use s3s::{S3Error, S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{invalid, s3_error},
    ops::{Gateway, setting_version},
};

/// S3's limits for a bucket.
const RULES_MAX: usize = 100;
const ID_BYTES_MAX: usize = 255;

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<PutBucketNotificationConfigurationOutput>> {
    let input = request.input;
    // This authorizes the request, so that the errors below do not reveal which targets exist.
    gateway.rules(&input.bucket).await?;
    let rules = rules_of(input.notification_configuration)?;
    let mut text = None;
    if !rules.is_empty() {
        check_targets(gateway, &input.bucket, &rules).await?;
        text = Some(serde_json::to_string(&rules).expect("the rules serialize to JSON"));
    }
    gateway.set(&input.bucket, NOTIFICATION, text, &|_| Ok(())).await?;
    Ok(S3Response::new(PutBucketNotificationConfigurationOutput::default()))
}

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<GetBucketNotificationConfigurationOutput>> {
    let settings = gateway.store.settings(&request.input.bucket).await.map_err(s3_error)?;
    let rules = settings.get(NOTIFICATION).and_then(|text| serde_json::from_str(text).ok());
    let rules: Vec<NotificationRule> = rules.unwrap_or_default();
    let mut output = GetBucketNotificationConfigurationOutput::default();
    for NotificationRule { id, element, arn, filter, .. } in rules {
        let id = Some(id);
        let events = filter.events.iter().cloned().map(Event::from).collect();
        let filter = filter_xml(filter);
        match element {
            RuleElement::Queue => {
                let rule = QueueConfiguration { id, events, filter, queue_arn: arn };
                output.queue_configurations.get_or_insert_default().push(rule);
            }
            RuleElement::Topic => {
                let rule = TopicConfiguration { id, events, filter, topic_arn: arn };
                output.topic_configurations.get_or_insert_default().push(rule);
            }
            RuleElement::Function => {
                let rule =
                    LambdaFunctionConfiguration { id, events, filter, lambda_function_arn: arn };
                output.lambda_function_configurations.get_or_insert_default().push(rule);
            }
        }
    }
    Ok(setting_version::response(output, settings.get(NOTIFICATION)))
}

async fn check_targets(
    gateway: &Gateway,
    bucket: &str,
    rules: &[NotificationRule],
) -> S3Result<()> {
    let targets = &gateway.events.notifier.targets;
    targets.refresh().await.map_err(s3_error)?;
    for NotificationRule { target, arn, .. } in rules {
        if !targets.get(target).is_some_and(|target| target.settings.allows_bucket(bucket)) {
            return Err(wrong(format!(
                "the target {arn} does not exist, or this bucket may not use it; operators list \
                 and add targets with `adminctl events`"
            )));
        }
    }
    Ok(())
}

fn rules_of(configuration: NotificationConfiguration) -> S3Result<Vec<NotificationRule>> {
    let queues = configuration.queue_configurations.into_iter().flatten();
    let topics = configuration.topic_configurations.into_iter().flatten();
    let functions = configuration.lambda_function_configurations.into_iter().flatten();
    let queues =
        queues.map(|it| rule(RuleElement::Queue, it.id, it.queue_arn, it.events, it.filter));
    let topics =
        topics.map(|it| rule(RuleElement::Topic, it.id, it.topic_arn, it.events, it.filter));
    let functions = functions
        .map(|it| rule(RuleElement::Function, it.id, it.lambda_function_arn, it.events, it.filter));
    let rules = queues.chain(topics).chain(functions).collect::<S3Result<Vec<_>>>()?;
    if rules.len() > RULES_MAX {
        return Err(wrong(format!("a bucket has at most {RULES_MAX} notification rules")));
    }
    for (at, rule) in rules.iter().enumerate() {
        if !rule.id.is_empty() && rules[..at].iter().any(|other| other.id == rule.id) {
            return Err(wrong(format!("two rules have the ID {:?}", rule.id)));
        }
    }
    Ok(rules)
}

fn rule(
    element: RuleElement,
    id: Option<String>,
    arn: String,
    events: EventList,
    filter: Option<NotificationConfigurationFilter>,
) -> S3Result<NotificationRule> {
    let id = id.unwrap_or_default();
    if id.len() > ID_BYTES_MAX {
        return Err(wrong(format!("a rule's ID has at most {ID_BYTES_MAX} bytes")));
    }
    let target = TargetName::parse(&arn).map_err(wrong)?.to_string();
    let events: Vec<String> = events.into_iter().map(String::from).collect();
    if let Some(unknown) = events.iter().find(|name| !is_event_name(name)) {
        return Err(wrong(format!("{unknown:?} is not an event name such as s3:ObjectCreated:*")));
    }
    let mut prefix = None;
    let mut suffix = None;
    for FilterRule { name, value } in filter.and_then(|it| it.key?.filter_rules).unwrap_or_default()
    {
        let name = name.map(|name| name.as_str().to_ascii_lowercase()).unwrap_or_default();
        let slot = match &*name {
            "prefix" => &mut prefix,
            "suffix" => &mut suffix,
            _ => return Err(wrong("a filter rule's name must be prefix or suffix".to_owned())),
        };
        let value = value.unwrap_or_default();
        if value.len() > KEY_BYTES_MAX || slot.replace(value).is_some() {
            return Err(wrong(format!("a filter has one {name} of at most {KEY_BYTES_MAX} bytes")));
        }
    }
    let prefix = prefix.unwrap_or_default();
    let filter = EventFilter { events, prefix, suffix: suffix.unwrap_or_default() };
    Ok(NotificationRule { id, element, arn, target, filter })
}

fn filter_xml(filter: EventFilter) -> Option<NotificationConfigurationFilter> {
    let both = [(FilterRuleName::PREFIX, filter.prefix), (FilterRuleName::SUFFIX, filter.suffix)];
    let rules = both.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| {
        FilterRule { name: Some(FilterRuleName::from_static(name)), value: Some(value) }
    });
    let rules = Some(rules.collect::<Vec<_>>()).filter(|rules| !rules.is_empty())?;
    Some(NotificationConfigurationFilter { key: Some(S3KeyFilter { filter_rules: Some(rules) }) })
}

fn wrong(message: String) -> S3Error {
    invalid("InvalidArgument", message)
}
